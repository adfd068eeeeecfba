/** YCSB operations on a cluster. Updates pass the last causal context to avoid siblings. */
import type { Bucket, Context, Found } from "../../src/index.ts";
import { hashToRange, keyAt, type ValuePool, type Xorshift32, Zipf } from "../lib/keys.ts";
import { scanEntriesMax, type YcsbMix } from "../lib/workloads.ts";

export const ycsbOperationKinds = [
  "read",
  "update",
  "insert",
  "scan",
  "read-modify-write",
] as const;
export type YcsbOperationKind = (typeof ycsbOperationKinds)[number];

export interface YcsbRecordsOptions {
  readonly bucket: Bucket;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly values: ValuePool;
  readonly prefix: string;
  readonly r: number | undefined;
  readonly w: number | undefined;
}

/** Reads and writes the records of one YCSB run. The first `n` records are preloaded. */
export class YcsbRecords {
  readonly #options: YcsbRecordsOptions;
  readonly #contexts: (Context | undefined)[];
  #valueVersion = 0;
  /** Number of reads that returned siblings. */
  siblingReadCount = 0;
  recordCount: number;

  constructor(request: YcsbRecordsOptions) {
    this.#options = request;
    this.#contexts = new Array(request.n).fill(undefined);
    this.recordCount = request.n;
  }

  get n(): number {
    return this.#options.n;
  }

  async read(index: number): Promise<Found> {
    const { bucket, r } = this.#options;
    const found = await bucket.get(this.#key(index), { r });
    if (found.values.length > 1) this.siblingReadCount += 1;
    this.#contexts[index] = found.context;
    return found;
  }

  /** Overwrites a record. Reads the record first if its causal context is not cached. */
  async update(index: number): Promise<void> {
    const context = this.#contexts[index] ?? (await this.read(index)).context;
    await this.#put(index, context);
  }

  /** Writes a new record, which needs no causal context. */
  insert(index: number): Promise<void> {
    return this.#put(index, undefined);
  }

  async readModifyWrite(index: number): Promise<void> {
    const { context } = await this.read(index);
    await this.#put(index, context);
  }

  /** Scans up to `count` records in key order. */
  async scan(index: number, count: number): Promise<number> {
    const { bucket, prefix } = this.#options;
    let seen = 0;
    for await (const _ of bucket.scan({ prefix, gte: this.#key(index), limit: count })) seen += 1;
    return seen;
  }

  /**
   * Deletes a record. Omits the cached causal context, so that the client reads a fresh one.
   * Otherwise, writes made since the context was cached would survive the delete.
   */
  async remove(index: number): Promise<void> {
    await this.#options.bucket.delete(this.#key(index));
  }

  async #put(index: number, context: Context | undefined): Promise<void> {
    const { bucket, values, w } = this.#options;
    this.#valueVersion += 1;
    const value = values.valueAt(index, this.#valueVersion);
    this.#contexts[index] = (await bucket.put(this.#key(index), value, { context, w })).context;
  }

  #key(index: number): string {
    return `${this.#options.prefix}${keyAt(index)}`;
  }
}

/** Returns a function that starts the next random operation of `mix`. */
export function createOperationGenerator(
  records: YcsbRecords,
  mix: YcsbMix,
  random: Xorshift32,
): () => { readonly kind: YcsbOperationKind; readonly done: Promise<unknown> } {
  const zipf = new Zipf(records.n, random);
  // Picks a key index. Hashing the Zipf popularity rank spreads hot keys over the key space.
  const pick = (): number =>
    mix.latest
      ? Math.max(0, records.recordCount - 1 - zipf.rank())
      : hashToRange(zipf.rank(), records.n);
  const { read, update, insert, scan } = mix;
  return () => {
    const draw = random.below(100);
    if (draw < read) return { kind: "read", done: records.read(pick()) };
    if (draw < read + update) return { kind: "update", done: records.update(pick()) };
    if (draw < read + update + insert) {
      return { kind: "insert", done: records.insert(records.recordCount++) };
    }
    if (draw < read + update + insert + scan) {
      return { kind: "scan", done: records.scan(pick(), 1 + random.below(scanEntriesMax)) };
    }
    return { kind: "read-modify-write", done: records.readModifyWrite(pick()) };
  };
}
