/** A sole member's listings and counts, which read one view. */
import { expect, test, vi } from "vitest";
import type { Bucket } from "../../../src/client/api.ts";
import type { StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import { encodeIndexKey } from "../../../src/store/encoding/keyspace.ts";
import { keyFrom } from "../../store/store-fixture.ts";
import { disableExecutor } from "../consistent/without-executor.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

const utf8 = { keyEncoding: "utf8" } as const;
const keys = ["a", "b", "c", "d"];
const sole = { nodes: 1 };
const smallPages = { ...sole, quorumTuning: { viewPageKeysMax: 1 } };

/** Returns the opener that runs the node. */
async function filledBucket(s: BucketScenario): Promise<Bucket<number>> {
  const bucket = await s.via([1]);
  await s.settle(bucket.setMany(keys.map((key) => [key, 1] as const)));
  return bucket;
}

function listKeys(bucket: Bucket<number>, options: object = {}): Promise<string[]> {
  return bucket.keys({ ...options, ...utf8 }).toArray();
}

/** Runs `call`, and reports whether it needed a request, and whether a quorum read its pages. */
async function observe<T>(s: BucketScenario, call: () => Promise<T>) {
  const { store } = s.cluster.hostOf(1)!.incarnation!;
  const run = store.run.bind(store);
  const kinds = new Set<StoreOutcome["kind"]>();
  const runs = vi.spyOn(store, "run").mockImplementation((work: StoreWork, done) =>
    run(work, (outcome) => {
      if (work.kind === "range") kinds.add(outcome.kind);
      done(outcome);
    }),
  );
  const requests = vi.spyOn(s.network.requestServiceOf(1)!, "run");
  const result = await s.settle(call());
  const isDirect = requests.mock.calls.every(([{ command }]) => command.kind !== "range");
  runs.mockRestore();
  requests.mockRestore();
  return { result, isDirect, usesQuorum: kinds.has("entries") };
}

test("the opener that runs the node scans without a request, and its contexts are conditions", () =>
  runInBucket("consistent", sole, async (s) => {
    const bucket = await filledBucket(s);
    const { result, isDirect } = await observe(s, () => bucket.scan(utf8).toArray());
    expect([result.map(([key]) => key), isDirect]).toEqual([keys, true]);
    const { context, version } = result[0]![1];
    expect(version).toBe((await s.settle(bucket.get("a"))).version);
    await s.settle(bucket.put("a", 2, { context }));
    const stale = bucket.put("a", 3, { context }).catch((error) => error.code);
    expect(await s.settle(stale)).toBe("PRECONDITION_FAILED");
  }));

test("both openers count and list a range, and omit a deleted key", () =>
  runInBucket("consistent", sole, async (s) => {
    const buckets = [await filledBucket(s), await s.via([1])];
    await s.settle(buckets[0]!.set("bb", 1).then(() => buckets[0]!.delete("bb")));
    for (const bucket of buckets) {
      const seen = await observe(s, async () => [
        await bucket.count(),
        await bucket.count({ limit: 3 }),
        await bucket.count({ gt: "b" }),
        await listKeys(bucket, { reverse: true, limit: 3 }),
      ]);
      expect(seen).toMatchObject({ result: [4, 3, 2, ["d", "c", "b"]], usesQuorum: false });
    }
  }));

test("a scan stays at its instant when the node gets another member", () =>
  runInBucket("consistent", smallPages, async (s) => {
    const buckets = [await filledBucket(s), await s.via([1])];
    const scans = buckets.map((bucket) => bucket.scan(utf8));
    for (const scan of scans) await s.settle(scan[Symbol.asyncIterator]().next());
    await s.cluster.join(1);
    await s.cluster.runUntil(() => s.cluster.isStable);
    await s.settle(buckets[0]!.set("d", 2));
    for (const scan of scans) {
      const rest = await s.settle(scan.toArray());
      expect(rest.map(([key, { value }]) => `${key}=${value}`)).toEqual(["b=1", "c=1", "d=1"]);
    }
  }));

test("another process's getMany stores an expiry before it reports the key as absent", () =>
  runInBucket("consistent", sole, async (s) => {
    const [holder, other] = [await filledBucket(s), await s.via([1])];
    await s.settle(holder.expire("b", 200));
    await s.cluster.run(210);
    s.cluster.setSyncDelay(1, Number.POSITIVE_INFINITY);
    const early = other.getMany(keys, { timeoutMs: 400 }).catch((error) => error.code);
    expect(await s.settle(early)).toMatch(/TIMEOUT/);
    s.cluster.setSyncDelay(1, 0);
    const found = await s.settle(other.getMany(keys));
    expect(found.map(({ value }) => value)).toEqual([1, undefined, 1, 1]);
  }));

test("an index entry without a record is never listed", () =>
  runInBucket("consistent", sole, async (s) => {
    const { engine } = s.cluster.hostOf(1)!.incarnation!;
    await s.settle(engine.put(encodeIndexKey(keyFrom("bb", s.kind)), new Uint8Array(0)));
    const bucket = await filledBucket(s);
    expect(await s.settle(listKeys(bucket))).toEqual(keys);
  }));

test("a count omits a key once it has expired", () =>
  runInBucket("consistent", sole, async (s) => {
    const bucket = await filledBucket(s);
    await s.settle(bucket.expire("b", 200));
    expect(await s.settle(bucket.count())).toBe(4);
    await s.cluster.run(210);
    expect(await s.settle(bucket.count())).toBe(3);
    expect(await s.settle(listKeys(bucket))).toEqual(["a", "c", "d"]);
  }));

test("no count or listing shows a write before its sync", () =>
  runInBucket("consistent", sole, async (s) => {
    const [reader, writer] = [await filledBucket(s), await s.via([1])];
    s.cluster.setSyncDelay(1, Number.POSITIVE_INFINITY);
    const written = writer.set("bb", 1);
    await s.cluster.run(50);
    const limits = { timeoutMs: 400 };
    const calls = [reader.count(limits), listKeys(reader, limits), reader.scan(limits).toArray()];
    const codes = Promise.all(calls.map((call) => call.catch((error) => error.code)));
    expect(await s.settle(codes)).toEqual(["READ_TIMEOUT", "READ_TIMEOUT", "READ_TIMEOUT"]);

    const controller = new AbortController();
    const aborted = reader.count({ signal: controller.signal }).catch((error) => error.code);
    await s.cluster.run(10);
    controller.abort();
    expect(await s.settle(aborted)).toBe("ABORTED");

    s.cluster.setSyncDelay(1, 0);
    await s.settle(written);
    expect(await s.settle(reader.count())).toBe(5);
  }));

test("counts and listings are exact after a crash at any step of a transaction", () =>
  runInBucket("consistent", { ...sole, diskMsMax: 5 }, async (s) => {
    disableExecutor();
    let bucket = await filledBucket(s);
    for (let crashMs = 1; crashMs <= 12; crashMs++) {
      const added = keys.map((key) => `${key}${crashMs}`);
      const sets = added.map((key) => ({ type: "set", key, value: 1 }) as const);
      const ended = Promise.allSettled([bucket.atomic(sets)]);
      await s.cluster.run(crashMs);
      s.cluster.crash(1, 1);
      await s.cluster.restart(1);
      bucket = await s.via([1]);
      // Each transaction adds four keys.
      expect((await s.settle(bucket.count())) % 4).toBe(0);
      await s.settle(ended);
      const scanned = await s.settle(bucket.scan(utf8).toArray());
      expect(await s.settle(bucket.count())).toBe(scanned.length);
      expect(await s.settle(listKeys(bucket))).toEqual(scanned.map(([key]) => key));
    }
  }));

test("a listing of a cluster is a request to a quorum", () =>
  runInBucket("consistent", { nodes: 2 }, async (s) => {
    const bucket = await filledBucket(s);
    const seen = await observe(s, () => listKeys(bucket));
    expect(seen).toEqual({ result: keys, isDirect: false, usesQuorum: true });
  }));
