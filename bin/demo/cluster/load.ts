/**
 * The demo's concurrent workload. Records the last value written to each key, in order to verify
 * every read and, at the end, every replica.
 */
import type { Client } from "../../../src/client/api.ts";
import type { City } from "../cities.ts";
import { recordKey, recordValue } from "../records.ts";

export interface LoadStats {
  writes: number;
  reads: number;
  /** Requests that failed. */
  errors: number;
  mismatches: number;
  /** The first few distinct error messages. */
  readonly errorSamples: string[];
}

export function newLoadStats(): LoadStats {
  return { writes: 0, reads: 0, errors: 0, mismatches: 0, errorSamples: [] };
}

const concurrency = 256;
const errorSamplesMax = 5;

/** The last acknowledged value of each key. */
export type ExpectedValues = Map<string, string>;

export async function importAll(
  client: Client,
  cities: readonly City[],
  { expected, stats }: { readonly expected: ExpectedValues; readonly stats: LoadStats },
): Promise<void> {
  await runConcurrently(cities.length, async (i) => {
    const { key, value } = cities[i]!;
    // The keys are new, so a blind put creates no siblings.
    if (!(await trackRequest(stats, "writes", () => client.put(key, value)))) return;
    expected.set(key, value);
  });
}

export async function readAll(
  client: Client,
  expected: ExpectedValues,
  stats: LoadStats,
): Promise<void> {
  const keys = [...expected.keys()];
  await runConcurrently(keys.length, (i) => readAndVerify(client, keys[i]!, expected, stats));
}

/** Alternates inserts and overwrites, and reads each key back after writing it. */
export async function runMixedLoad(
  client: Client,
  cities: readonly City[],
  {
    expected,
    stats,
    count,
  }: {
    readonly expected: ExpectedValues;
    readonly stats: LoadStats;
    readonly count: number;
  },
): Promise<void> {
  await runConcurrently(count, async (i) => {
    // A prime stride visits the cities in scattered order.
    const old = cities[(i * 70_001) % cities.length]!;
    const isNew = i % 2 === 0;
    const key = isNew ? recordKey(i) : old.key;
    const value = isNew ? Buffer.from(recordValue(i)).toString("hex") : `${old.value} #${i}`;
    const isWritten = await trackRequest(stats, "writes", async () => {
      const context = isNew ? undefined : (await client.get(key)).context;
      await client.put(key, value, { context });
    });
    if (!isWritten) return;
    expected.set(key, value);
    await readAndVerify(client, key, expected, stats);
    // Also read a city that has not changed since the import.
    if (isNew) await readAndVerify(client, old.key, expected, stats);
  });
}

async function readAndVerify(
  client: Client,
  key: string,
  expected: ExpectedValues,
  stats: LoadStats,
): Promise<void> {
  await trackRequest(stats, "reads", async () => {
    const { values } = await client.get(key);
    const [only] = values;
    const found = only === undefined ? "nothing" : Buffer.from(only).toString("utf8");
    if (values.length === 1 && found === expected.get(key)) return;
    stats.mismatches += 1;
    sampleError(stats, `${key}: ${values.length} values, ${found}`);
  });
}

async function trackRequest(
  stats: LoadStats,
  counter: "writes" | "reads",
  call: () => Promise<unknown>,
): Promise<boolean> {
  try {
    await call();
    stats[counter] += 1;
    return true;
  } catch (error) {
    stats.errors += 1;
    sampleError(stats, error instanceof Error ? error.message : String(error));
    return false;
  }
}

function sampleError(stats: LoadStats, message: string): void {
  if (stats.errorSamples.length < errorSamplesMax && !stats.errorSamples.includes(message))
    stats.errorSamples.push(message);
}

/** Calls `work` for each index below `count`, with bounded concurrency. */
async function runConcurrently(count: number, work: (i: number) => Promise<void>): Promise<void> {
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < count) {
      const i = next;
      next += 1;
      await work(i);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, worker));
}
