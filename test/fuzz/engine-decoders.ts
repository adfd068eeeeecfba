/**
 * Fuzz targets for the engine's files. The checksums are recomputed for half of the mutated files.
 * A decoder must return a result, or throw an error with an error code and the file name. The
 * "checkpoints" target verifies, opens and reads a whole database in which one file is mutated.
 */

import { parseFileName } from "../../native-free-engine/base/file-names.ts";
import { hash32, loadHash } from "../../native-free-engine/base/hash.ts";
import { newLookupResult, present } from "../../native-free-engine/base/lookup-result.ts";
import { decodeLockRecord, encodeLockRecord } from "../../native-free-engine/env/lock-record.ts";
import { corruptionError, isEngineError } from "../../native-free-engine/errors.ts";
import { decodeEdit, decodeState, parsePayload } from "../../native-free-engine/manifest/json.ts";
import {
  encodeCurrent,
  parseCurrent,
  readManifest,
} from "../../native-free-engine/manifest/manifest.ts";
import { Memtable } from "../../native-free-engine/memtable/memtable.ts";
import {
  firstEntryOffset,
  malformed,
  packedBit,
  searchBlock,
} from "../../native-free-engine/sstable/block.ts";
import { BlockColumns } from "../../native-free-engine/sstable/block-columns.ts";
import { codecDeflate, trailerBytes } from "../../native-free-engine/sstable/format.ts";
import { decodeMetadataFromFile } from "../../native-free-engine/sstable/metadata.ts";
import {
  hasCompressedValues,
  unpackBody,
  unpackLookupResult,
} from "../../native-free-engine/sstable/packed-block.ts";
import { decodeProperties } from "../../native-free-engine/sstable/properties.ts";
import { describeRecords } from "../../native-free-engine/tools/inspect-records.ts";
import { describeTableFile } from "../../native-free-engine/tools/inspect-table.ts";
import { salvageLog } from "../../native-free-engine/tools/salvage-log.ts";
import { verifyDatabase } from "../../native-free-engine/tools/verify.ts";
import { forEachOperation } from "../../native-free-engine/wal/operation.ts";
import { replayLogs } from "../../native-free-engine/wal/replay.ts";
import { buildSample, filesOf, type SampleFile } from "../support/corruption-samples.ts";
import { directory, hashSeed, openFrozen } from "../support/frozen-env.ts";
import { fixMetadataChecksums, fixRecordChecksums, isFormatError } from "../support/fuzz.ts";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { pick } from "../support/random.ts";
import { type FuzzSample, mutateSample } from "./bytes-mutator.ts";
import { textCase } from "./context-decoders.ts";
import { fieldsOfBlock, fieldsOfRecords, fieldsOfTable } from "./engine-fields.ts";
import type { CaseGenerator, FuzzTarget } from "./fuzzer.ts";
import { mutateText } from "./text-mutator.ts";
import { bytesCase } from "./wire-decoders.ts";

export const engineDecoders: readonly FuzzTarget[] = [
  { name: "logs", weight: 6_000, prepare: () => fileCases("log", checkLog) },
  { name: "manifests", weight: 6_000, prepare: () => fileCases("manifest", checkManifest) },
  { name: "tables", weight: 6_000, prepare: () => fileCases("table", checkTable) },
  { name: "blocks", weight: 40_000, prepare: blockCases },
  { name: "checkpoints", weight: 150, prepare: databaseCases },
  { name: "small-files", weight: 20_000, prepare: textFileCases },
];

async function sampleDisk(): Promise<MemoryDisk> {
  await loadHash();
  const shape = { name: "killed", closes: false, syncs: "often", logs: true } as const;
  return (await buildSample(shape)).disk;
}

type FileCheck = (bytes: Uint8Array, file: SampleFile) => void;

async function fileCases(
  kind: "log" | "manifest" | "table",
  check: FileCheck,
): Promise<CaseGenerator> {
  const files = filesOf(await sampleDisk()).filter((file) => file.kind === kind);
  const samples = files.map(({ bytes }): FuzzSample => {
    return { bytes, fields: kind === "table" ? fieldsOfTable(bytes) : fieldsOfRecords(bytes) };
  });
  return (random) => {
    const at = pick(random, files.length);
    const file = files[at];
    const sample = samples[at];
    if (file === undefined || sample === undefined) throw new Error(`the sample has no ${kind}`);
    // In 20 % of cases, build the input from all sample files instead of only the chosen file.
    const bytes = mutateSample(random, random() < 0.8 ? [sample] : samples);
    if (random() < 0.5) fixChecksums(bytes, file);
    return bytesCase(bytes, () => isFileAccepted(() => check(bytes, file)));
  };
}

/**
 * Recomputes the checksums of a mutated file, so that the decoder goes on to parse the contents.
 */
function fixChecksums(bytes: Uint8Array, { kind, number }: SampleFile): void {
  if (kind === "table") fixMetadataChecksums(bytes, number);
  else if (kind === "log" || kind === "manifest") fixRecordChecksums(bytes, number);
}

function isFileAccepted(action: () => void): boolean {
  try {
    action();
    return true;
  } catch (error) {
    if (isFormatError(error)) return false;
    throw error;
  }
}

function checkLog(bytes: Uint8Array, { number }: SampleFile): void {
  const disk = diskWith(`${String(number).padStart(6, "0")}.log`, bytes);
  const options = { numbers: [number], oldestNeeded: number, sealed: [], nextSequence: 64 };
  try {
    const replay = replayLogs({ disk, directory, ...options });
    for (const log of replay.logs) {
      const shape = { logNumber: number, firstSequence: log.firstSequence, hashSeed };
      const memtable = Memtable.fromLog(shape, log);
      let operations = 0;
      forEachOperation(log.arena, log.end, () => {
        operations += 1;
      });
      if (operations !== log.operations) throw new Error(`wrong operation count ${operations}`);
      if (memtable.keyCount > operations)
        throw new Error(`more keys (${memtable.keyCount}) than operations`);
    }
  } finally {
    const salvaged = salvageLog(disk, directory, { number, nextSequence: 64, end: 0 });
    if (salvaged.operationCount > 0) salvaged.buildMemtable(hashSeed);
    describeRecords(bytes, { kind: "log", name: "000001.log", number }, 100);
  }
}

function checkManifest(bytes: Uint8Array, { file, number }: SampleFile): void {
  describeRecords(bytes, { kind: "manifest", name: file, number }, 100);
  const found = readManifest(diskWith(file, bytes), directory, number);
  if (found.kind === "damaged") throw corruptionError(found.place, found.what);
}

function checkTable(bytes: Uint8Array, { file, number }: SampleFile): void {
  describeTableFile(bytes, { name: file, number }, 100);
  const { index, offsets } = decodeMetadataFromFile(bytes, number);
  for (let block = 0; block < index.count; block++) {
    const key = index.key(block);
    const found = index.floor(key, 0, key.length);
    if (!(found < index.count))
      throw new Error(`block ${found} is outside an index of ${index.count}`);
    if (!((offsets[block + 1] ?? 0) > (offsets[block] ?? 0))) throw new Error("blocks overlap");
  }
}

/** Generates mutated SSTable block bodies, to simulate corruption that the checksum missed. */
async function blockCases(): Promise<CaseGenerator> {
  const files = filesOf(await sampleDisk()).filter(({ kind }) => kind === "table");
  const samples = files.flatMap(blockBodiesOf).map((bytes): FuzzSample => {
    return { bytes, fields: fieldsOfBlock(bytes) };
  });
  const columns = new BlockColumns();
  const found = newLookupResult();
  return (random) => {
    const bytes = mutateSample(random, samples);
    const floor = pick(random, 9);
    const key = Buffer.from(`deep/${pick(random, 12)}`);
    return bytesCase(bytes, () => {
      const problem = columns.decode(bytes, 0, bytes.length, floor);
      if (firstEntryOffset(bytes, 0, bytes.length) === malformed) {
        if (problem === undefined) throw new Error("the two block readers disagree on validity");
        return false;
      }
      const hash = hash32(key, 0, key.length, hashSeed);
      const answer = searchBlock(bytes, 0, bytes.length, key, 0, key.length, hash, 1e15, found);
      if (answer === present && !(found.at + found.length <= bytes.length)) {
        throw new Error(`value of ${found.length} bytes at offset ${found.at} overruns the block`);
      }
      if (answer === present && found.kind >= packedBit) unpackLookupResult(found, bytes, 0);
      if (hasCompressedValues(bytes, 0)) return checkPackedBlock(bytes, columns);
      return problem === undefined;
    });
  };
}

/**
 * Unpacks a block of compressed values twice: once decompressing every value, and once allowing
 * values to stay compressed. Returns true if both results are valid.
 */
function checkPackedBlock(bytes: Uint8Array, columns: BlockColumns): boolean {
  const bodies = [false, true].map((keeps) => unpackBody(bytes, 0, bytes.length, keeps)?.slice());
  return bodies.every((body) => {
    return body !== undefined && columns.decode(body, 0, body.length, 0) === undefined;
  });
}

async function databaseCases(): Promise<CaseGenerator> {
  const original = await sampleDisk();
  const files = filesOf(original).filter(({ kind }) => kind !== "lock");
  const samples = files.map(({ kind, bytes }): FuzzSample => {
    return { bytes, fields: kind === "table" ? fieldsOfTable(bytes) : fieldsOfRecords(bytes) };
  });
  return (random) => {
    const at = pick(random, files.length);
    const file = files[at];
    const sample = samples[at];
    if (file === undefined || sample === undefined) throw new Error("the sample has no files");
    const bytes = mutateSample(random, [sample]);
    if (random() < 0.5) fixChecksums(bytes, file);
    return {
      bytes: files.reduce((sum, one) => sum + one.bytes.length, 0) + bytes.length,
      check: () => checkDatabase(original, { file: file.file, bytes }),
      describe: () => `${file.file}: ${Buffer.from(bytes).toString("hex")}`,
    };
  };
}

async function checkDatabase(
  original: MemoryDisk,
  changed: { readonly file: string; readonly bytes: Uint8Array },
): Promise<boolean> {
  const disk = original.clone();
  disk.replace(`${directory}/${changed.file}`, changed.bytes);
  try {
    const { ok } = await verifyDatabase(disk, directory);
    const engine = await openFrozen(disk, { readOnly: true, cacheBytes: 1 << 16 });
    try {
      for await (const [key] of engine.scan()) await engine.get(key);
    } finally {
      await engine.close();
    }
    return ok;
  } catch (error) {
    if (isEngineError(error)) return false;
    throw error;
  }
}

/**
 * Generates fuzz cases for the engine's text formats: the CURRENT file, the lock record, and the
 * JSON in manifest records and table properties.
 */
function textFileCases(): CaseGenerator {
  const lock = {
    pid: 5,
    startTime: "1",
    bootId: "b",
    namespace: "n",
    pids: "p",
    socket: "",
    hostname: "h",
    since: 7,
    kernelLock: "n",
    livenessSocket: "",
    isRemote: false,
  };
  const table = {
    level: 1,
    number: 7,
    bytes: 4096,
    entries: 9,
    tombstones: 1,
    minSequence: 64,
    maxSequence: 900,
    firstExpiry: 0,
    smallest: "YQ==",
    largest: "eg==",
  };
  const state = {
    comparator: "bytewise",
    databaseId: "00".repeat(16),
    hashSeed: 7,
    nextFile: 9,
    lastSequence: 900,
    logNumber: 8,
    sealedLogs: [{ number: 6, end: 640 }],
    added: [table],
    removed: [{ level: 0, number: 3 }],
    must: [],
  };
  const properties = {
    formatVersion: 1,
    keys: 8,
    keyBytes: 80,
    valueBytes: 800,
    blocks: 2,
    deflatedBlocks: 0,
    ...table,
    rawBytes: 4000,
  };
  const texts = [
    encodeCurrent(7),
    encodeLockRecord({ ...lock, nonce: "x" }),
    JSON.stringify(state),
    JSON.stringify(properties),
  ];
  return (random) => {
    const text = mutateText(random, texts);
    return textCase(text, () => {
      parseFileName(text);
      const bytes = new Uint8Array(Buffer.from(text, "latin1"));
      const payload = parsePayload(text);
      const fields = payload.kind === "fields" ? payload.fields : new Map<string, unknown>();
      decodeEdit(fields);
      const accepted = [
        parseCurrent(text).kind === "ok",
        decodeLockRecord(text) !== undefined,
        typeof decodeState(fields) !== "string",
        typeof decodeProperties(bytes, 0, bytes.length) !== "string",
      ];
      return accepted.includes(true);
    });
  };
}

function diskWith(file: string, bytes: Uint8Array): MemoryDisk {
  const disk = new MemoryDisk();
  disk.makeDirectorySync(directory);
  disk.replace(`${directory}/${file}`, bytes);
  return disk;
}

function blockBodiesOf({ bytes, number }: SampleFile): Uint8Array[] {
  const { offsets } = decodeMetadataFromFile(bytes, number);
  return [...offsets.slice(0, -1)].flatMap((from, i) => {
    const end = (offsets[i + 1] ?? 0) - trailerBytes;
    return bytes[end] !== codecDeflate ? [bytes.slice(from, end)] : [];
  });
}
