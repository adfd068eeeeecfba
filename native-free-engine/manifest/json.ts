/**
 * Encodes and validates the JSON payloads of manifest records. Keys are encoded as base64. A
 * record's "must" array lists the fields that a reader has to understand. An unknown field in that
 * array makes the record too new to read. Other unknown fields are ignored.
 */

import { compare, toBase64 } from "../base/bytes.ts";
import { keyBytesMax, levelCount } from "../base/limits.ts";
import { decodeBlobFiles, encodeBlobFiles } from "../blob/usage.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { SealedLog } from "../wal/replay.ts";
import {
  type BlobFileRange,
  listedBlobFilesMaxDefault,
  type RecordedTable,
} from "./blob-file-ranges.ts";
import { decodeLostKeys, encodeLostKeys, type LostKeys } from "./lost-keys.ts";
import {
  type AddedTable,
  emptyVersion,
  type ManifestState,
  type RemovedTable,
  tryApplyEdit,
  type UnfinishedFiles,
  type VersionEdit,
} from "./version.ts";

/** Parsed JSON fields, not yet validated. */
export type PayloadFields = ReadonlyMap<string, unknown>;

export type ParsedPayload =
  | { readonly kind: "fields"; readonly fields: PayloadFields }
  | { readonly kind: "damaged"; readonly what: string }
  | { readonly kind: "tooNew"; readonly what: string };

const comparator = "bytewise";
const knownFields: readonly unknown[] = [
  "comparator",
  "databaseId",
  "hashSeed",
  "must",
  "nextFile",
  "lastSequence",
  "logNumber",
  "sealedLogs",
  "unfinishedFiles",
  "isClosed",
  "added",
  "removed",
  "blobFiles",
  "blobFileRange",
  "lostKeys",
];
const numericTableFields = [
  "number",
  "bytes",
  "entries",
  "tombstones",
  "minSequence",
  "maxSequence",
  "firstExpiry",
] as const;

/** `listMax` is the longest list of blob files to include (blob-file-ranges.ts). */
export function encodeState(state: ManifestState, listMax = listedBlobFilesMaxDefault): string {
  const added = state.version.levels.flatMap((tables, level) =>
    tables.map((table) => ({ level, table })),
  );
  return JSON.stringify({
    comparator,
    databaseId: state.databaseId,
    hashSeed: state.hashSeed,
    nextFile: state.nextFile,
    lastSequence: state.lastSequence,
    logNumber: state.logNumber,
    sealedLogs: state.sealedLogs,
    unfinishedFiles: state.unfinishedFiles,
    ...encodeContents(added, state.version.lostKeys, listMax),
  });
}

export function encodeEdit(edit: VersionEdit, listMax: number): string {
  const { added, removed, lostKeys, ...numbers } = edit;
  return JSON.stringify({ ...numbers, ...encodeContents(added, lostKeys, listMax), removed });
}

/** An older reader must refuse a record if it would delete blob files, or take lost keys for absent. */
function encodeContents(
  added: readonly AddedTable[],
  lostKeys: readonly LostKeys[] | undefined,
  listMax: number,
): Record<string, unknown> {
  const tables = added.map((table) => encodeAddedTable(table, listMax));
  const must = ["blobFiles", "blobFileRange"].filter((name) => tables.some((one) => name in one));
  if (lostKeys?.length) must.push("lostKeys");
  return {
    added: tables,
    lostKeys: lostKeys?.map(encodeLostKeys),
    ...(must.length > 0 && { must }),
  };
}

export function parsePayload(json: string): ParsedPayload {
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch {
    return { kind: "damaged", what: "the record is not JSON" };
  }
  const fields = toFieldMap(value);
  if (fields === undefined) return { kind: "damaged", what: "the record is not a JSON object" };
  const must = fields.get("must") ?? [];
  if (!Array.isArray(must)) return { kind: "damaged", what: 'the "must" field is not a list' };
  const unknown = must.filter((name) => !knownFields.includes(name));
  if (unknown.length === 0) return { kind: "fields", fields };
  return { kind: "tooNew", what: `requires unsupported fields: ${unknown.join(", ")}` };
}

/** Decodes the full database state from a manifest's first record, or returns an error message. */
export function decodeState(fields: PayloadFields): ManifestState | string {
  if (fields.get("comparator") !== comparator) return `the comparator is not ${comparator}`;
  const databaseId = fields.get("databaseId");
  if (typeof databaseId !== "string" || !/^[0-9a-f]{32}$/.test(databaseId)) {
    return "databaseId is not 32 hexadecimal digits";
  }
  const hashSeed = fields.get("hashSeed");
  if (!isUint(hashSeed) || hashSeed > 0xffffffff)
    return "hashSeed is not an unsigned 32-bit integer";
  const edit = decodeEdit(fields);
  if (typeof edit === "string") return edit;
  const { nextFile, lastSequence, logNumber, sealedLogs } = edit;
  if (nextFile === undefined || lastSequence === undefined || logNumber === undefined) {
    return "nextFile, lastSequence or logNumber is missing";
  }
  const version = tryApplyEdit(emptyVersion, edit);
  if (typeof version === "string") return version;
  const unfinishedFiles = readUnfinishedFiles(fields.get("unfinishedFiles"));
  if (typeof unfinishedFiles === "string") return unfinishedFiles;
  const counters = { nextFile, lastSequence, logNumber };
  const state = { databaseId, hashSeed, version, ...counters, sealedLogs: sealedLogs ?? [] };
  return unfinishedFiles === undefined ? state : { ...state, unfinishedFiles };
}

function readUnfinishedFiles(value: unknown): UnfinishedFiles | string | undefined {
  if (value === undefined) return undefined;
  const fields = toFieldMap(value);
  const [from, except] = [fields?.get("from"), fields?.get("except")];
  if (isUint(from) && Array.isArray(except) && except.every(isUint)) return { from, except };
  return "unfinishedFiles must have the file numbers from and except";
}

export function decodeEdit(fields: PayloadFields): VersionEdit | string {
  const added = readList(fields.get("added"), readAddedTable);
  if (typeof added === "string") return `added: ${added}`;
  const removed = readList(fields.get("removed") ?? [], readRemovedTable);
  if (typeof removed === "string") return `removed: ${removed}`;
  const sealed = fields.get("sealedLogs");
  const sealedLogs = sealed === undefined ? undefined : readList(sealed, readSealedLog);
  if (typeof sealedLogs === "string") return `sealedLogs: ${sealedLogs}`;
  const lost = fields.get("lostKeys");
  const lostKeys = lost === undefined ? undefined : readList(lost, decodeLostKeys);
  if (typeof lostKeys === "string") return `lostKeys: ${lostKeys}`;
  const numbers: { nextFile?: number; lastSequence?: number; logNumber?: number } = {};
  for (const name of ["nextFile", "lastSequence", "logNumber"] as const) {
    const value = fields.get(name);
    if (value === undefined) continue;
    if (!isUint(value)) return `${name} is not a non-negative integer`;
    numbers[name] = value;
  }
  return {
    added,
    removed,
    ...numbers,
    ...(sealedLogs !== undefined && { sealedLogs }),
    ...(lostKeys !== undefined && { lostKeys }),
    ...(fields.get("isClosed") === true && { isClosed: true }),
  };
}

function readList<T>(value: unknown, read: (item: unknown) => T | string): T[] | string {
  if (!Array.isArray(value)) return "the value is not a list";
  const list: T[] = [];
  for (const item of value) {
    const parsed = read(item);
    if (typeof parsed === "string") return parsed;
    list.push(parsed);
  }
  return list;
}

function readAddedTable(item: unknown): AddedTable | string {
  const fields = toFieldMap(item);
  if (fields === undefined) return "the value is not a list of objects";
  const level = fields.get("level");
  if (!isUint(level) || level >= levelCount) return "level is out of range";
  const numbers = {} as Record<(typeof numericTableFields)[number], number>;
  for (const name of numericTableFields) {
    const value = fields.get(name);
    if (!isUint(value)) return `${name} is not a non-negative integer`;
    numbers[name] = value;
  }
  const smallest = readKey(fields.get("smallest"));
  const largest = readKey(fields.get("largest"));
  if (smallest === undefined || largest === undefined)
    return "smallest or largest key is missing or is not valid base64";
  const rawBytes = fields.get("rawBytes");
  if (rawBytes !== undefined && !isUint(rawBytes)) return "rawBytes is not a non-negative integer";
  const range = fields.get("blobFileRange");
  if (range !== undefined && !isRange(range)) return "blobFileRange is not a pair of file numbers";
  const blobs = range === undefined ? decodeBlobFiles(fields) : { blobFileRange: range };
  if (typeof blobs === "string") return blobs;
  const { number, bytes, ...totals } = numbers;
  const raw = rawBytes !== undefined && { rawBytes };
  const table: RecordedTable = { number, bytes, ...raw, smallest, largest, ...totals, ...blobs };
  const problem = findInconsistency(table);
  return problem === undefined ? { level, table } : `table ${table.number}: ${problem}`;
}

function findInconsistency(table: TableInfo): string | undefined {
  if (table.number === 0) return "file number must not be 0";
  if (table.tombstones > table.entries) return "the table has more tombstones than entries";
  if (table.minSequence > table.maxSequence) return "minSequence is greater than maxSequence";
  if (compare(table.smallest, table.largest) > 0) return "smallest key is greater than largest key";
  return undefined;
}

/** Accepts canonical base64 only, because `Buffer.from` silently skips invalid characters. */
function readKey(value: unknown): Uint8Array | undefined {
  if (typeof value !== "string") return undefined;
  const bytes = new Uint8Array(Buffer.from(value, "base64"));
  return bytes.length <= keyBytesMax && toBase64(bytes) === value ? bytes : undefined;
}

function readRemovedTable(item: unknown): RemovedTable | string {
  const { level, number } = (item ?? {}) as { level?: unknown; number?: unknown };
  if (!isUint(level) || !isUint(number))
    return 'field "level" or "number" is not a non-negative integer';
  return { level, number };
}

function readSealedLog(item: unknown): SealedLog | string {
  const { number, end } = (item ?? {}) as { number?: unknown; end?: unknown };
  if (!isUint(number) || !isUint(end))
    return 'field "number" or "end" is not a non-negative integer';
  return { number, end };
}

function toFieldMap(value: unknown): PayloadFields | undefined {
  if (typeof value !== "object" || value === null || Array.isArray(value)) return undefined;
  return new Map<string, unknown>(Object.entries(value));
}

function isRange(value: unknown): value is BlobFileRange {
  return Array.isArray(value) && value.length === 2 && value.every(isUint);
}

function isUint(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

function encodeAddedTable({ level, table }: AddedTable, listMax: number): Record<string, unknown> {
  const fields: Record<string, unknown> = { level };
  for (const name of numericTableFields) fields[name] = table[name];
  if (table.rawBytes !== undefined) fields["rawBytes"] = table.rawBytes;
  fields["smallest"] = toBase64(table.smallest);
  fields["largest"] = toBase64(table.largest);
  const { blobFiles, blobRawBytes } = table;
  if (blobFiles === undefined) return fields;
  if (blobFiles.length > listMax)
    return { ...fields, blobFileRange: [blobFiles[0]!.number, blobFiles.at(-1)!.number] };
  fields["blobFiles"] = encodeBlobFiles(blobFiles);
  if (blobRawBytes !== undefined) fields["blobRawBytes"] = blobRawBytes;
  return fields;
}
