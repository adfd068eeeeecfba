/**
 * Microbenchmarks of the engine's hot paths, with 16-byte keys, 100-byte values and 4 KiB blocks.
 * Most cases run 1,000 operations per call to amortize the call overhead.
 */

import { kindValue } from "../../../native-free-engine/base/cursor.ts";
import { checksum, hash32, loadHash } from "../../../native-free-engine/base/hash.ts";
import { newLookupResult } from "../../../native-free-engine/base/lookup-result.ts";
import { Memtable } from "../../../native-free-engine/memtable/memtable.ts";
import { searchBlock } from "../../../native-free-engine/sstable/block.ts";
import { BlockBuilder } from "../../../native-free-engine/sstable/block-builder.ts";
import { buildFilter, mayContain } from "../../../native-free-engine/sstable/bloom-filter.ts";
import {
  readRecord,
  recordHeaderBytes,
  writeRecordHeader,
} from "../../../native-free-engine/wal/record.ts";
import { hashToRange, keyAt, missingKeyAt, ValuePool } from "../../lib/keys.ts";
import type { MicroCase, MicroSuite } from "./harness.ts";

const seed = 7;
const operationsPerCall = 1000;
const latestSequence = Number.MAX_SAFE_INTEGER;
const lookupResult = newLookupResult();

export const microSuites: readonly MicroSuite[] = [
  { name: "block-search", prepare: blockSearchCases },
  { name: "filter", prepare: bloomFilterCases },
  { name: "memtable", prepare: memtableCases },
  { name: "record", prepare: walRecordCases },
  { name: "checksum", prepare: checksumCases },
];

/** Accumulates results to prevent dead-code elimination. */
const sink = new Float64Array(1);

/**
 * Copies a Buffer to a plain Uint8Array, the only type that the engine uses internally. Passing
 * both types to one function would make V8 run that function more slowly.
 */
function toUint8Array(key: Buffer): Uint8Array {
  return Uint8Array.from(key);
}

function hashKey(key: Uint8Array): number {
  return hash32(key, 0, key.length, seed);
}

function repeatedCase(name: string, run: (i: number) => number): MicroCase {
  return {
    name,
    operationsPerCall,
    run: () => {
      let sum = 0;
      for (let i = 0; i < operationsPerCall; i++) sum += run(i);
      sink[0]! += sum;
    },
  };
}

function blockSearchCases(): MicroCase[] {
  const blocks = 20_000;
  const entries = 32;
  const values = new ValuePool(100);
  const bytes = new Uint8Array(blocks * 4096);
  const ends = new Int32Array(blocks);
  const builder = new BlockBuilder(4096 - 8);
  for (let block = 0; block < blocks; block++) {
    for (let i = 0; i < entries; i++) {
      const key = toUint8Array(keyAt(block * entries + i));
      const value = values.valueAt(i);
      const shared = builder.prefixSharedWithLastKey(key, 0, 16);
      builder.add(key, 0, 16, shared, value, 0, 100, kindValue, 0, 0, hashKey(key) >>> 24);
    }
    ends[block] = builder.encode(bytes, block * 4096);
  }
  const keys = Array.from({ length: operationsPerCall }, (_, i) =>
    hashToRange(i, blocks * entries),
  );
  const present = keys.map((index) => toUint8Array(keyAt(index)));
  const missing = keys.map((index) => toUint8Array(missingKeyAt(index)));
  const search = (block: number, key: Uint8Array): number =>
    searchBlock(
      bytes,
      block * 4096,
      ends[block]!,
      key,
      0,
      16,
      hashKey(key),
      latestSequence,
      lookupResult,
    );
  let coldBlock = 0;
  return [
    repeatedCase("hit in a hot block", (i) => search(0, present[i & 31]!)),
    repeatedCase("hit, another block each time", (i) =>
      search((keys[i]! / entries) | 0, present[i]!),
    ),
    repeatedCase("miss, another block each time", (i) =>
      search((keys[i]! / entries) | 0, missing[i]!),
    ),
    repeatedCase("miss in a cold block", (i) => {
      coldBlock = (coldBlock + 7919) % blocks;
      return search(coldBlock, missing[i]!);
    }),
  ];
}

async function bloomFilterCases(): Promise<MicroCase[]> {
  const keys = 250_000;
  const hashes = Int32Array.from({ length: keys }, (_, i) => hashKey(toUint8Array(keyAt(i))));
  const { bits, bitCount, probes } = buildFilter(hashes, keys);
  const present = Int32Array.from(
    { length: operationsPerCall },
    (_, i) => hashes[hashToRange(i, keys)]!,
  );
  const absent = Int32Array.from({ length: operationsPerCall }, (_, i) =>
    hashKey(toUint8Array(missingKeyAt(i))),
  );
  const probe = (hash: number): number => (mayContain(bits, bitCount, probes, hash) ? 1 : 0);
  return [
    repeatedCase("probe of a present key", (i) => probe(present[i]!)),
    repeatedCase("probe of an absent key", (i) => probe(absent[i]!)),
    {
      name: "build, a key",
      operationsPerCall: keys,
      run: () => {
        sink[0]! += buildFilter(hashes, keys).bits[0]!;
      },
    },
  ];
}

function memtableCases(): MicroCase[] {
  const bytesMax = 16 << 20;
  const entries = 64_000;
  const values = new ValuePool(100);
  const keys = Array.from({ length: entries }, (_, i) => toUint8Array(keyAt(hashToRange(i, 1e6))));
  const value = toUint8Array(values.valueAt(1));
  const options = {
    logNumber: 1,
    firstSequence: 0,
    previous: { number: 0, end: 0 },
    hashSeed: seed,
    bytesMax,
    allocatesFullSize: true,
  };
  const fill = (into: Memtable): Memtable => {
    into.beginRecord();
    for (const key of keys) into.index(into.encode(kindValue, key, value, 0));
    return into;
  };
  const fullMemtable = fill(new Memtable(options));
  // Reuse the buffers of the previous memtable, as the engine does.
  let spare = new Memtable(options);
  const absent = Array.from({ length: operationsPerCall }, (_, i) => toUint8Array(missingKeyAt(i)));
  const find = (key: Uint8Array): number =>
    fullMemtable.find(key, 16, hashKey(key), fullMemtable.end, lookupResult) ? 1 : 0;
  return [
    {
      name: "insert",
      operationsPerCall: entries,
      run: () => {
        spare = fill(new Memtable({ ...options, buffers: spare.takeBuffers() }));
        sink[0]! += spare.keyCount;
      },
    },
    repeatedCase("find a present key", (i) => find(keys[(i * 61) % entries]!)),
    repeatedCase("find an absent key", (i) => find(absent[i]!)),
  ];
}

async function walRecordCases(): Promise<MicroCase[]> {
  await loadHash();
  const sizes = [
    { name: "of one put", payloadBytes: 128 },
    { name: "of 128 puts", payloadBytes: 128 * 128 },
  ];
  return sizes.flatMap(({ name, payloadBytes }) => {
    const bytes = new Uint8Array(recordHeaderBytes + payloadBytes).fill(7);
    const fields = { type: 1, payloadBytes, operations: 1, durableSequence: 0 };
    writeRecordHeader(bytes, 0, 1, fields);
    return [
      repeatedCase(`seal a record ${name}`, () => {
        writeRecordHeader(bytes, 0, 1, fields);
        return bytes[0]!;
      }),
      repeatedCase(
        `read a record ${name}`,
        () => readRecord(bytes, 0, bytes.length, 1).kind.length,
      ),
    ];
  });
}

async function checksumCases(): Promise<MicroCase[]> {
  await loadHash();
  const bytes = new Uint8Array(1 << 20).fill(7);
  const sizes = [16, 100, 1024, 4096, 65_536];
  return [
    ...sizes.map((size) => repeatedCase(`${size} B`, () => checksum(bytes, 0, size, seed) & 1)),
    {
      name: "1 MiB",
      operationsPerCall: 1,
      run: () => {
        sink[0]! += checksum(bytes, 0, 1 << 20, seed);
      },
    },
  ];
}
