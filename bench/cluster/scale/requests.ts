/** Measures the load and the listings of `bench scale`. */
import type { Bucket } from "../../../src/index.ts";
import { keyAt, keyBytes, Permutation, Xorshift32 } from "../../lib/keys.ts";
import { batchCallers, keysPerBatch } from "../load-generator.ts";
import { requestTimeoutMs, type ScaleCluster, totalUsage, type Usage } from "./cluster.ts";
import { measureStalls } from "./nodes.ts";
import { type Figure, figureGroup } from "./table.ts";

const smallBucket = "small";
const handoffTimeoutMs = 1_800_000;
const listedKeyCount = 10;
/** Ten consecutive keys differ only in their last two digits. */
const prefixBytes = keyBytes - 2;

/** Writes the data set in random key order. `onProgress` receives the number of keys sent. */
export async function measureLoad(
  cluster: ScaleCluster,
  onProgress: (keys: number) => void,
): Promise<Figure[]> {
  const { client, values, options } = cluster;
  const { n } = options;
  await client.createBucket(smallBucket);
  for (let index = 0; index < listedKeyCount; index++)
    await client.bucket(smallBucket).put(keyAt(index), values.valueAt(index, 0));
  const order = new Permutation(n, 1);
  let sent = 0;
  let slowestMs = 0;
  const nextEntry = (): [Buffer, Buffer] => {
    const index = order.at(sent++);
    return [keyAt(index), values.valueAt(index, 0)];
  };
  const runCaller = async (): Promise<void> => {
    while (sent < n) {
      const entries = Array.from({ length: Math.min(keysPerBatch, n - sent) }, nextEntry);
      const sentAt = performance.now();
      for (const result of await client.putMany(entries, { timeoutMs: requestTimeoutMs }))
        if (!result.ok) throw result.error;
      slowestMs = Math.max(slowestMs, performance.now() - sentAt);
      onProgress(sent);
    }
  };
  const usage = cluster.watchUsage();
  const startedAt = performance.now();
  await Promise.all(Array.from({ length: batchCallers }, runCaller));
  const seconds = (performance.now() - startedAt) / 1000;
  const { cpuMs } = totalUsage(usage());
  // A replica that falls behind gets its writes as hints. Until then, no node is idle.
  await cluster.waitForStatus(
    "the hints are delivered",
    ({ hintsPending }) => hintsPending === 0,
    handoffTimeoutMs,
  );
  const figure = figureGroup("load with putMany");
  return [
    figure("rate", n / seconds, "keys/s", "≥ 20,100 keys/s"),
    figure("server CPU a key", (1000 * cpuMs) / n, "µs"),
    figure("slowest call", slowestMs, "ms"),
    figure("hinted handoff afterwards", (performance.now() - startedAt) / 1000 - seconds, "s"),
    ...(await measureStalls("load with putMany", cluster.endpoints)),
  ];
}

/** Measures gets and both listings with one caller, each for `windowMs` after a warm-up. */
export async function measureListings(cluster: ScaleCluster, windowMs: number): Promise<Figure[]> {
  const { client, values, options } = cluster;
  const random = new Xorshift32(5);
  const get = await measureCall(cluster, windowMs, async () => {
    const index = random.below(options.n);
    const { value } = await client.get(keyAt(index));
    if (value === undefined || !values.valueAt(index, 0).equals(value))
      throw new Error(`get returned a wrong value for key ${keyAt(index)}`);
  });
  const bucket = await measureCall(cluster, windowMs, () =>
    listKeys(client.bucket(smallBucket), Buffer.alloc(0)),
  );
  const prefix = await measureCall(cluster, windowMs, () => {
    const first = listedKeyCount * random.below(Math.floor(options.n / listedKeyCount));
    return listKeys(client, keyAt(first).subarray(0, prefixBytes));
  });
  const listingFigures = (group: string, cost: CallCost): Figure[] => [
    ...costFigures(group, cost),
    figureGroup(group)("server CPU in gets", cost.cpuMs / get.cpuMs, "gets", "about 50 gets"),
  ];
  return [
    ...costFigures("get", get),
    ...listingFigures(`list a bucket of ${listedKeyCount} keys`, bucket),
    ...listingFigures(`list a prefix of ${listedKeyCount} keys`, prefix),
  ];
}

async function listKeys(bucket: Bucket, prefix: Buffer): Promise<void> {
  let count = 0;
  for await (const _ of bucket.keys({ prefix, timeoutMs: requestTimeoutMs })) count++;
  if (count !== listedKeyCount)
    throw new Error(`listing returned ${count} keys, expected ${listedKeyCount}`);
}

/** The means per call. CPU time and bytes are totals over all nodes. */
interface CallCost extends Usage {
  readonly ms: number;
}

async function measureCall(
  cluster: ScaleCluster,
  windowMs: number,
  call: () => Promise<void>,
): Promise<CallCost> {
  const repeat = async (): Promise<CallCost> => {
    const usage = cluster.watchUsage();
    const startedAt = performance.now();
    let calls = 0;
    do {
      await call();
      calls++;
    } while (performance.now() - startedAt < windowMs);
    const ms = (performance.now() - startedAt) / calls;
    const { cpuMs, readBytes } = totalUsage(usage());
    return { ms, cpuMs: cpuMs / calls, readBytes: readBytes / calls };
  };
  const warmUp = await repeat();
  // A call that outlasts the window needs no warm-up, and can take minutes.
  return warmUp.ms >= windowMs ? warmUp : repeat();
}

function costFigures(group: string, { ms, cpuMs, readBytes }: CallCost): Figure[] {
  const figure = figureGroup(group);
  return [
    figure("time", ms, "ms"),
    figure("server CPU", cpuMs, "ms"),
    figure("bytes read", readBytes / 1000, "kB"),
  ];
}
