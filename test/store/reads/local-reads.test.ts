import { expect, onTestFinished, test } from "vitest";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { noVersions } from "../../../src/model/versions/versions.ts";
import { encodeRing } from "../../../src/protocol/codec/ring.ts";
import type { CommandOf } from "../../../src/protocol/commands.ts";
import type { ReadView, ViewListing } from "../../../src/protocol/local-reads.ts";
import { viewLeaseMs } from "../../../src/protocol/local-reads.ts";
import { encodeIndexKey } from "../../../src/store/encoding/keyspace.ts";
import { viewsMax } from "../../../src/store/reads/local-reads.ts";
import { ExpiryTimes, expiryTimesMax } from "../../../src/store/state/expiry-times.ts";
import { membersOf, ringOf } from "../../core/harness/rings.ts";
import { closeStore, keyFrom, openStore, partitions, runWork } from "../store-fixture.ts";

const bucket = "main";
const everything = keyRangeOf({});
const nameOf = (index: number): string => `k${String(index).padStart(4, "0")}`;
const namesUpTo = (count: number): string[] => Array.from({ length: count }, (_, i) => nameOf(i));

/** A sole member's store, whose clock and checks of views advance only when the test says so. */
async function soleStore() {
  const clock = { time: 1_000_000, now: () => clock.time, elapsed: () => clock.time };
  let check = Promise.withResolvers<void>();
  const opened = await openStore(undefined, { clock, idleSleep: () => check.promise });
  onTestFinished(() => closeStore(opened));
  const { store, engine } = opened;
  const bytes = encodeRing({ ...ringOf(membersOf(1), partitions), protocol: 8 });
  await runWork(store, { kind: "save-meta", name: "ring", bytes });
  await store.ready();
  let counter = 0;
  const set = async (names: readonly string[], text: string, expiresAt = 0): Promise<void> => {
    const entries = names.map((name) => {
      const dot = { actor: "ff00000000000001", counter: ++counter };
      const value = { dot, operation: undefined, time: clock.time, expiresAt };
      const siblings = [{ ...value, value: Buffer.from(text) }];
      const vector = [{ ...dot, time: 0 }];
      return { key: keyFrom(name, bucket), versions: { ...noVersions, vector, siblings } };
    });
    const writes = entries.map((entry) => ({ ...entry, round: 0 }));
    await runWork(store, { kind: "replicate", writes });
  };
  const runCheck = async (): Promise<void> => {
    const due = check;
    check = Promise.withResolvers();
    due.resolve();
    await new Promise(setImmediate);
  };
  return { store, engine, reads: store.reads, clock, set, runCheck };
}

function listingOf(view: ReadView, reverse = false, keysOnly = false): ViewListing {
  return view.list({ range: everything, reverse, keysOnly });
}

/** Returns up to `count` entries as "key=value". */
async function take(listing: ViewListing, count = Number.POSITIVE_INFINITY): Promise<string[]> {
  const found: string[] = [];
  while (!listing.isDone && found.length < count)
    await listing.read(count - found.length, (key, start, end, value) => {
      const name = Buffer.from(key.subarray(start, end)).toString();
      found.push(value === undefined ? name : `${name}=${Buffer.from(value.value)}`);
    });
  return found;
}

test.each([false, true])(
  "an idle listing gives up its cursor, and continues at its instant (reverse: %s)",
  async (reverse) => {
    const { reads, engine, set, runCheck } = await soleStore();
    await set(namesUpTo(6), "old");
    const view = reads.pin(bucket)!;
    const listing = listingOf(view, reverse);
    const first = await take(listing, 2);
    expect(engine.stats().openScans).toBe(1);
    await runCheck();
    expect(engine.stats().openScans).toBe(0);
    await set(namesUpTo(8), "new");
    await engine.compact();
    const expected = namesUpTo(6).map((name) => `${name}=old`);
    expect([...first, ...(await take(listing))]).toEqual(reverse ? expected.reverse() : expected);
    view.close();
    expect(engine.stats()).toMatchObject({ openScans: 0, openSnapshots: 0 });
  },
);

test("abandoned listings hold few cursors, and the least recently read view fails at the limit", async () => {
  const { reads, engine, set } = await soleStore();
  await set(namesUpTo(3), "v");
  const [oldest, idle] = [listingOf(reads.pin(bucket)!), listingOf(reads.pin(bucket)!)];
  for (let i = 0; i < 40; i++) await take(listingOf(reads.pin(bucket)!), 1);
  expect(engine.stats().openScans).toBe(16);
  await take(oldest, 1);
  while (reads.viewCount < viewsMax) reads.pin(bucket);
  reads.pin(bucket);
  expect(engine.stats().openSnapshots).toBe(viewsMax);
  await expect(take(idle)).rejects.toMatchObject({ code: "SNAPSHOT_UNAVAILABLE" });
  expect(await take(oldest)).toEqual(["k0001=v", "k0002=v"]);
});

test("a view fails after a quarantine, which may remove the values that it shows", async () => {
  const { store, reads, set } = await soleStore();
  await set(namesUpTo(3), "v");
  const view = reads.pin(bucket)!;
  await store.closeSnapshots();
  expect(() => view.get(Buffer.from("k0001"))).toThrow(/repaired a damaged file/);
});

test("a listing returns the keys before a malformed record, and then fails", async () => {
  const { reads, engine, set } = await soleStore();
  await set(namesUpTo(3), "v");
  await engine.put(encodeIndexKey(keyFrom("k0002", bucket)), Uint8Array.of(1, 0x48, 99));
  for (const keysOnly of [false, true]) {
    const listing = listingOf(reads.pin(bucket)!, false, keysOnly);
    await listing.read(10, undefined);
    expect(listing.keyCount).toBe(2);
    await expect(take(listing)).rejects.toMatchObject({ code: "CORRUPTION" });
  }
});

test("a listing of keys reads no blob, and a scan returns each blob's own value", async () => {
  const { reads, engine, set } = await soleStore();
  const texts = ["a", "b"].map((letter) => letter.repeat(5_000));
  for (const [index, text] of texts.entries()) await set([nameOf(index)], text);
  await engine.flush();
  expect(engine.stats().blobFiles).toBe(1);
  const view = reads.pin(bucket)!;
  expect(await take(listingOf(view))).toEqual(texts.map((text, i) => `${nameOf(i)}=${text}`));
  expect(await take(listingOf(view, false, true))).toEqual(namesUpTo(2));
});

test.each([false, true])(
  "a run of expired keys is read once, and hides no key from an earlier view (reverse: %s)",
  async (reverse) => {
    const { reads, clock, set } = await soleStore();
    await set(namesUpTo(1_500), "v");
    await set([nameOf(1), nameOf(1_498)], "v", clock.time - 1);
    const earlier = reads.pin(bucket)!;
    await set(namesUpTo(1_499).slice(1), "v", clock.time - 1);
    const live = [nameOf(0), nameOf(1_499)];
    if (reverse) live.reverse();
    expect(await take(listingOf(reads.pin(bucket)!, reverse, true))).toEqual(live);
    // One read examines at most 1,024 keys.
    const second = listingOf(reads.pin(bucket)!, reverse, true);
    await second.read(10, undefined);
    expect([second.keyCount, second.isDone]).toEqual([2, true]);
    expect(await take(listingOf(earlier, reverse, true))).toHaveLength(1_498);
  },
);

test("the count of a bucket with TTLs comes from memory, and follows the clock", async () => {
  const { reads, clock, set } = await soleStore();
  const count = () => reads.countFromMemory(bucket, everything);
  await set(namesUpTo(5), "v");
  await set(["k0000", "session"], "v", clock.time + 100);
  await set(["later"], "v", clock.time + 200);
  expect(await count()).toBe(7);
  clock.time += 100;
  expect(await count()).toBe(5);
  await set(["session"], "v");
  await set(["later"], "v", clock.time);
  expect(await count()).toBe(5);
});

test("a bucket with too many expiry times has no count until the earlier half has passed", () => {
  const times = new ExpiryTimes();
  const [first, half] = [1_000, expiryTimesMax / 2];
  for (let i = 0; i <= expiryTimesMax; i++) times.adjust(bucket, first + i, 1, true);
  times.adjust(bucket, first, -1, true);
  expect(times.countAfter(bucket, first + half - 2)).toBeUndefined();
  const restored = new ExpiryTimes();
  restored.load(JSON.parse(JSON.stringify(times.save())));
  expect(restored.countAfter(bucket, first + half - 1)).toBe(half + 1);
  expect(restored.totalOf(bucket)).toBe(expiryTimesMax);
});

test("another process's view stays open while it is renewed, and fails once its lease has ended", async () => {
  const { store, reads, clock, set, runCheck } = await soleStore();
  await set(namesUpTo(3), "v");
  const page = (view: CommandOf<"range">["view"], mayOpen = true) => {
    const query = { bucket, range: everything, reverse: false, keysOnly: true, limit: 2 };
    const command = { kind: "range", ...query, view, deadlineMs: 1_000 } as const;
    return runWork(store, { kind: "view-page", command, mayOpen, keysMax: 100 });
  };
  expect(await page({ id: "", step: "open-if-short" })).not.toHaveProperty("view");
  const first = await page({ id: "", step: "open" });
  const id = (first.kind === "view-page" && first.view) || "";
  for (const step of ["renew", "read"] as const) {
    clock.time += viewLeaseMs - 1;
    await runCheck();
    await page({ id, step });
    expect(reads.viewCount).toBe(1);
  }
  clock.time += viewLeaseMs;
  await runCheck();
  expect(reads.viewCount).toBe(0);
  expect(await page({ id, step: "read" })).toMatchObject({ code: "SNAPSHOT_UNAVAILABLE" });
  expect(await page({ id: "of another process", step: "read" }, false)).toEqual({
    kind: "no-view",
  });
});
