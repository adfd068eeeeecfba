/** Samples a memtable's operations by byte position. */
import { type EntrySample, samplePositions } from "../base/entry-sample.ts";
import { newLookupResult } from "../base/lookup-result.ts";
import { forEachOperation, keyOffset } from "../wal/operation.ts";
import type { Memtable } from "./memtable.ts";

/** Samples the operations below offset `end`, which must be the end of a complete WAL record. */
export function sampleMemtable(memtable: Memtable, end: number): EntrySample[] {
  const { arena } = memtable;
  const positions = samplePositions(end);
  const samples: EntrySample[] = [];
  const entry = newLookupResult();
  forEachOperation(arena, end, (at, bytes) => {
    while (samples.length < positions.length && positions[samples.length]! < at + bytes) {
      memtable.readEntry(at, entry);
      const { kind, sequence, expiry } = entry;
      samples.push({ key: arena.slice(keyOffset(at, kind), entry.at), kind, sequence, expiry });
    }
  });
  return samples;
}
