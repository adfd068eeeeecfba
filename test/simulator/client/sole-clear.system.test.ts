/** A sole member deletes the keys of a `clear` on its executor, without requests, for a client in its own thread. */
import { expect, test, vi } from "vitest";
import type { Bucket } from "../../../src/client/api.ts";
import { type Key, keyOf } from "../../../src/model/base/key.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { copyRangeToSlab } from "../../../src/model/base/slab.ts";
import { stampOf } from "../../../src/model/versions/ballots.ts";
import type { Versions } from "../../../src/model/versions/versions.ts";
import type { ListedKey } from "../../../src/protocol/local-calls.ts";
import { Operations } from "../../../src/server/requests/operations.ts";
import { encodeIndexKey } from "../../../src/store/encoding/keyspace.ts";
import { fill } from "../consistent/scenario.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

const names = ["a", "b", "c", "d"];

/** Runs `body` with a bucket of the client in the node's thread. Each key of `names` has the value 1. */
function runSole(body: (s: BucketScenario, bucket: Bucket<unknown>) => Promise<void>) {
  return runInBucket("consistent", { nodes: 1 }, async (s) => {
    const bucket = await s.via<unknown>([1]);
    await s.settle(bucket.setMany(names.map((name) => [name, 1] as const)));
    await body(s, bucket);
  });
}

function nodeOf({ cluster }: BucketScenario) {
  cluster.timeline.markAsyncWork();
  return cluster.hostOf(1)!.incarnation!;
}

function textOf({ bytes }: Key): string {
  return `${Buffer.from(bytes)}`;
}

/** Returns a function that lists the keys which the executor has been asked to delete without a request. */
function recordDeletes(s: BucketScenario): () => string[] {
  const { executor } = nodeOf(s);
  const pages = vi.spyOn(executor, "deleteKeys");
  const updates = vi.spyOn(executor, "update");
  return () => [
    ...pages.mock.calls.flatMap(([keys]) => keys.map(textOf)),
    ...updates.mock.calls.flatMap(([key, { kind }]) => (kind === "delete" ? textOf(key) : [])),
  ];
}

/** Returns the record on which the key's next write builds. */
function recordOf(s: BucketScenario, name: string): Versions {
  const records = nodeOf(s).store.newestRecords;
  const record = records.pin(keyOf(s.kind, Buffer.from(name)));
  records.unpin(record);
  return records.versionsOf(record, 0);
}

/** Lists the bucket as a `clear` does, and closes the view. */
async function listPage(s: BucketScenario) {
  const view = nodeOf(s).store.reads.pin(s.kind)!;
  const keys: ListedKey[] = [];
  const listing = view.list({ range: keyRangeOf({}), reverse: false, keysOnly: true });
  const reading = listing.read(names.length, (buffer, start, end, _value, found) => {
    const entry = copyRangeToSlab(found!.bytes, found!.valueAt, found!.valueLength);
    keys.push({ ...keyOf(s.kind, copyRangeToSlab(buffer, start, end - start)), entry });
  });
  await s.settle(Promise.resolve(reading));
  view.close();
  return { view, keys };
}

/** Starts a clear, and returns once its page waits for a disk whose syncs take `syncMs`. */
async function startSlowClear(s: BucketScenario, clear: () => Promise<number>, syncMs: number) {
  const deletes = recordDeletes(s);
  const earlierCount = deletes().length;
  s.cluster.setSyncDelay(1, syncMs);
  const outcome = clear().catch(({ code, applied }) => ({ code, applied }));
  await s.cluster.runUntil(() => deletes().length > earlierCount);
  return { outcome, deletes };
}

async function valuesOf(s: BucketScenario, bucket: Bucket<unknown>): Promise<unknown[]> {
  return (await s.settle(bucket.getMany(names))).map(({ value }) => value);
}

const absent = names.map(() => undefined);

test("a clear deletes each key once, counts its keys, and lets later versions rise", () =>
  runSole(async (s, bucket) => {
    const { version } = await s.settle(bucket.set("b", 2));
    const deletes = recordDeletes(s);
    expect(await s.settle(bucket.clear({ gte: "b" }))).toBe(3);
    expect(deletes()).toEqual(["b", "c", "d"]);
    expect(await valuesOf(s, bucket)).toEqual([1, undefined, undefined, undefined]);
    await expect(s.settle(bucket.set("b", 3, { ifVersion: version }))).rejects.toMatchObject({
      code: "PRECONDITION_FAILED",
    });
    expect((await s.settle(bucket.set("b", 3))).version! > version!).toBe(true);
  }));

test("a clear does not count a key that the index lists without a value", () =>
  runSole(async (s, bucket) => {
    const { engine } = s.cluster.hostOf(1)!.incarnation!;
    const indexKey = encodeIndexKey(keyOf(s.kind, Buffer.from("stale"))).slice();
    await s.settle(engine.put(indexKey, new Uint8Array(0)));
    const deletes = recordDeletes(s);
    expect(await s.settle(bucket.clear())).toBe(4);
    expect(deletes()).toEqual(names);
    expect(await valuesOf(s, bucket)).toEqual(absent);
  }));

test("a watch reports each key of a page as deleted", () =>
  runSole(async (s, bucket) => {
    const events: string[] = [];
    const watch = bucket.watch({ prefix: "" });
    const reading = (async () => {
      for await (const event of watch)
        if ("key" in event) events.push(`${event.type} ${Buffer.from(event.key)}`);
    })();
    await s.cluster.run(1_000);
    events.length = 0;
    await s.settle(bucket.clear());
    await s.cluster.run(1_000);
    expect(events.sort()).toEqual(names.map((name) => `delete ${name}`));
    await s.settle(Promise.all([watch.return(), reading]));
  }));

test("a tombstone keeps the receipt of another client's write", () =>
  runSole(async (s, bucket) => {
    const other = await s.via([1]);
    await s.settle(other.increment("a"));
    const stored = () => recordOf(s, "a");
    const receiptBytes = stored().receipts!.length;
    await s.settle(bucket.clear());
    expect(stored().siblings).toEqual([]);
    expect(stored().receipts).toHaveLength(receiptBytes);
  }));

test("a clear deletes plain records in one batch, and the others with an update each", () =>
  runSole(async (s, bucket) => {
    await s.settle(bucket.set("b", 2, { ttlMs: 60_000 }));
    await s.settle(bucket.set("c", "x".repeat(4_096)));
    const { executor, store } = nodeOf(s);
    const updates = vi.spyOn(executor, "update");
    const batches = vi.spyOn(store.newestRecords, "writeAtomically");
    expect(await s.settle(bucket.clear())).toBe(4);
    expect(updates.mock.calls.map(([key]) => textOf(key))).toEqual(["b", "c"]);
    const batched = batches.mock.calls.map(([entries]) => entries.map(({ key }) => textOf(key)));
    expect(batched).toEqual([["a", "d"]]);
    expect(await valuesOf(s, bucket)).toEqual(absent);
    expect(await s.settle(bucket.count())).toBe(0);
  }));

test("a page keeps the receipt of a write that follows its listing", () =>
  runSole(async (s) => {
    const { view, keys } = await listPage(s);
    expect(view.isCurrent).toBe(true);
    await s.settle((await s.via([1])).increment("a"));
    const { executor, store } = nodeOf(s);
    expect(executor.deleteKeys(keys, view)!.skipped.size).toBe(0);
    await s.settle(store.newestRecords.idle());
    const { siblings, receipts } = recordOf(s, "a");
    expect(siblings).toEqual([]);
    expect(receipts).toBeDefined();
  }));

test("each clear of a key raises the stamp that WATCH compares", () =>
  runSole(async (s, bucket) => {
    const clearAndReadStamp = async () => {
      await s.settle(bucket.clear());
      return stampOf(recordOf(s, "a"))!.counter;
    };
    const first = await clearAndReadStamp();
    await s.settle(bucket.setMany(names.map((name) => [name, 1] as const)));
    expect(await clearAndReadStamp()).toBeGreaterThan(first + names.length);
  }));

test("a call during a page follows it, and deletes its key no second time", () =>
  runSole(async (s, bucket) => {
    const other = await s.via([1]);
    const { outcome, deletes } = await startSlowClear(s, () => bucket.clear(), 50);
    const later = Promise.all([other.set("b", 2), bucket.increment("c"), bucket.get("d")]);
    await s.cluster.run(20);
    const last = bucket.get("b");
    expect(await s.settle(outcome)).toBe(4);
    await s.settle(Promise.all([later, last]));
    expect(deletes()).toEqual(names);
    expect(await valuesOf(s, bucket)).toEqual([undefined, 2, 1, undefined]);
  }));

test("a page omits a key that the client has set since it called clear", () =>
  runSole(async (s, bucket) => {
    const deletes = recordDeletes(s);
    const [count] = await s.settle(Promise.all([bucket.clear(), bucket.set("c", 2)]));
    expect(count).toBe(4);
    expect(deletes().sort()).toEqual(names);
    expect(await valuesOf(s, bucket)).toEqual([undefined, undefined, 2, undefined]);
  }));

test.each([0, 0.5, 1])(
  "a power cut during a page leaves each key whole, if %f of the unsynced data survives",
  (survival) =>
    runSole(async (s, bucket) => {
      const { outcome } = await startSlowClear(s, () => bucket.clear(), 1_000);
      await s.cluster.run(10);
      s.cluster.crash(1, survival);
      expect(await s.settle(outcome)).toEqual({ code: "CLOSED", applied: "maybe" });
      s.cluster.setSyncDelay(1, 0);
      await s.cluster.restart(1);
      const left = (await valuesOf(s, bucket)).filter((value) => value === 1).length;
      expect(await s.settle(bucket.clear())).toBe(left);
      s.cluster.crash(1, 0);
      await s.cluster.restart(1);
      expect(await valuesOf(s, bucket)).toEqual(absent);
    }),
);

test.each(["WRITE_TIMEOUT", "ABORTED"])(
  "a page on a stalled disk fails with %s, and no read sees it before its sync",
  (code) =>
    runSole(async (s, bucket) => {
      const controller = new AbortController();
      const { signal } = controller;
      const { outcome } = await startSlowClear(s, () => bucket.clear({ signal }), Infinity);
      if (code === "ABORTED") controller.abort();
      expect(await s.settle(outcome)).toEqual({ code, applied: "maybe" });
      await expect(s.settle(bucket.get("a", { timeoutMs: 500 }))).rejects.toThrow();
      s.cluster.setSyncDelay(1, 0);
      expect(await valuesOf(s, bucket)).toEqual(absent);
    }),
);

test("a clear on a disk without any space fails as not applied", () =>
  runSole(async (s, bucket) => {
    await fill(s, 1, 0);
    await expect(s.settle(bucket.clear())).rejects.toMatchObject({
      code: "DISK_FULL",
      applied: "no",
    });
    expect(await valuesOf(s, bucket)).toEqual([1, 1, 1, 1]);
  }));

test.each([0, 20, 60, 150])("no value returns if a join begins %i ms before a clear", (delayMs) =>
  runSole(async (s, bucket) => {
    const { cluster } = s;
    cluster.setSyncDelay(1, 20);
    const cleared = new Promise((resolve) =>
      cluster.timeline.after(delayMs, () => resolve(bucket.clear())),
    );
    await cluster.join(1);
    expect(await s.settle(cleared)).toBe(4);
    expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
    await cluster.admin(1, "leave", { node: 1 });
    expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
    expect(await valuesOf(s, await s.via([2]))).toEqual(absent);
  }),
);

test("a listener deletes a page only if its caller may delete every key", () =>
  runSole(async (s, bucket) => {
    async function* pages() {
      yield names.map((name) => ({ key: keyOf(s.kind, Buffer.from(name)) }));
    }
    const deleteAs = (role: "read" | "write", prefix: string) => {
      const principal = {
        name: "test",
        role,
        scopes: [{ bucket: s.kind, prefix: Buffer.from(prefix) }],
      };
      const operations = new Operations(s.network.requestServiceOf(1)!, {
        principal,
        by: "test",
        id: 0,
      });
      return s.settle(operations.deleteAll(pages(), {}));
    };
    await expect(deleteAs("read", "")).rejects.toMatchObject({ code: "FORBIDDEN", applied: "no" });
    await expect(deleteAs("write", "a")).rejects.toMatchObject({ code: "FORBIDDEN" });
    expect(await valuesOf(s, bucket)).toEqual([undefined, 1, 1, 1]);
    const deletes = recordDeletes(s);
    await deleteAs("write", "");
    expect(new Set(deletes())).toEqual(new Set(names));
    expect(await valuesOf(s, bucket)).toEqual(absent);
  }));
