/** The conditions under which a sole member lists or counts keys without a request, or without records. */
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

/** Returns the opener that runs the node. The store has verified the index of the bucket's keys. */
async function filledBucket(s: BucketScenario): Promise<Bucket<number>> {
  const bucket = await s.via([1]);
  await s.settle(bucket.setMany(keys.map((key) => [key, 1] as const)));
  await s.settle(listKeys(bucket));
  await s.cluster.run(100);
  return bucket;
}

function listKeys(bucket: Bucket<number>, options: object = {}): Promise<string[]> {
  return bucket.keys({ ...options, ...utf8 }).toArray();
}

/** Runs `call`, and reports whether it needed a request, and whether the store read records. */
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
  return { result, isDirect, readsRecords: kinds.has("entries") };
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

test.each(["consistent", "siblings"] as const)(
  "a %s bucket of permanent values is listed and counted without its records, for every caller",
  (kind) =>
    runInBucket(kind, sole, async (s) => {
      for (const bucket of [await filledBucket(s), await s.via([1])]) {
        const seen = await observe(s, async () => [
          await bucket.count(),
          await bucket.count({ limit: 3 }),
          await bucket.count({ gt: "b" }),
          await listKeys(bucket, { reverse: true, limit: 3 }),
        ]);
        expect(seen).toMatchObject({ result: [4, 3, 2, ["d", "c", "b"]], readsRecords: false });
      }
    }),
);

test("a deleted key leaves the listings of a verified index", () =>
  runInBucket("consistent", sole, async (s) => {
    const bucket = await filledBucket(s);
    await s.settle(bucket.delete("b"));
    for (let i = 0; i < 3; i++) {
      expect(await s.settle(listKeys(bucket))).toEqual(["a", "c", "d"]);
      await s.cluster.run(10);
    }
    const seen = await observe(s, () => bucket.count());
    expect(seen).toMatchObject({ result: 3, readsRecords: false });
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
    expect(await s.settle(listKeys(reader, { lt: "bb" }))).toEqual(["a", "b"]);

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

test("a listing of a cluster is a request that reads records", () =>
  runInBucket("consistent", { nodes: 2 }, async (s) => {
    const bucket = await filledBucket(s);
    const seen = await observe(s, () => listKeys(bucket));
    expect(seen).toEqual({ result: keys, isDirect: false, readsRecords: true });
  }));
