/** Code shared by the classic-level and RocksDB adapters, which both use abstract-level. */
import type { BatchEntry, TargetScanOptions } from "../target.ts";

export interface AbstractLevelIterator {
  nextv(count: number): Promise<[Buffer, Buffer][]>;
  close(): Promise<void>;
}

/** The part of the abstract-level database API that the benchmark uses. */
export interface PeerLevel {
  open(): Promise<void>;
  close(): Promise<void>;
  put(key: Buffer, value: Buffer, options?: { sync: boolean }): Promise<void>;
  del(key: Buffer): Promise<void>;
  batch(operations: readonly object[]): Promise<void>;
  get(key: Buffer): Promise<Buffer | undefined>;
  getMany(keys: readonly Buffer[]): Promise<(Buffer | undefined)[]>;
  iterator(options: object): AbstractLevelIterator;
}

export const bytesOptions = { keyEncoding: "buffer", valueEncoding: "buffer" } as const;

export function putAll(level: PeerLevel, entries: readonly BatchEntry[]): Promise<void> {
  return level.batch(entries.map(({ key, value }) => ({ type: "put", key, value })));
}

export async function scanLevel(level: PeerLevel, request: TargetScanOptions): Promise<number> {
  const { from, reverse = false, count, onEntry } = request;
  const options: Record<string, unknown> = { reverse, limit: count ?? -1 };
  if (from !== undefined) options[reverse ? "lte" : "gte"] = from;
  const iterator = level.iterator(options);
  let entries = 0;
  for (;;) {
    const pairs = await iterator.nextv(Math.min(1000, count ?? 1000));
    entries += pairs.length;
    if (onEntry !== undefined) for (const pair of pairs) onEntry(pair[0], pair[1]);
    if (pairs.length === 0 || entries === count) break;
  }
  await iterator.close();
  return entries;
}
