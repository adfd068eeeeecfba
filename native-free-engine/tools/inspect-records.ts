/** Lists the records and corrupt regions of a WAL or manifest file, continuing past corruption. */

import { readU32, readU64 } from "../base/bytes.ts";
import { kindExpiring } from "../base/cursor.ts";
import { decodeBlobFiles } from "../blob/usage.ts";
import {
  expiryBytes,
  keyLengthMask,
  keyOffset,
  operationBytes,
  operationHeaderBytes,
} from "../wal/operation.ts";
import {
  logMagic,
  manifestMagic,
  readFileHeader,
  recordTypeEdit,
  recordTypeGroup,
  recordTypeSeal,
  scanRecords,
  type ValidRecord,
} from "../wal/record.ts";
import {
  type DescribedDamage,
  type DescribedEntry,
  describeEntry,
  formatPreview,
} from "./inspect-entry.ts";

export interface DescribedRecord {
  readonly offset: number;
  readonly type: "group" | "seal" | "edit" | "unknown";
  readonly payloadBytes: number;
  /**
   * How much data was synced when this record was written: a sequence number in a WAL file, or a
   * byte offset in a manifest.
   */
  readonly durable: number;
  readonly operations?: readonly DescribedEntry[];
  readonly edit?: unknown;
}

export interface DescribedRecords {
  readonly kind: "log" | "manifest";
  readonly file: string;
  readonly bytes: number;
  readonly number: number;
  readonly firstSequence?: number;
  /** File number and end offset of the preceding WAL file. */
  readonly continues?: { readonly number: number; readonly end: number };
  /** Number of records in the whole file, including records omitted because of `limit`. */
  readonly recordCount: number;
  readonly operationCount: number;
  readonly records: readonly DescribedRecord[];
  readonly damage: readonly DescribedDamage[];
  /** Whether records or operations were omitted because of `limit`. */
  readonly isShortened: boolean;
}

export function describeRecords(
  bytes: Uint8Array,
  file: { readonly kind: "log" | "manifest"; readonly name: string; readonly number: number },
  limit: number,
): DescribedRecords {
  const { kind, number } = file;
  const magic = kind === "log" ? logMagic : manifestMagic;
  const found = readFileHeader(bytes, bytes.length, { magic, number });
  const header = found.kind === "header" ? found.header : undefined;
  const { previousNumber = 0, previousEnd = 0, firstSequence = 0 } = header ?? {};
  const damage: DescribedDamage[] = [];
  if (found.kind === "damaged") damage.push({ offset: 0, what: found.what });
  if (found.kind === "tooNew") {
    damage.push({ offset: 8, what: `unsupported format version ${found.version}` });
  }
  const records: DescribedRecord[] = [];
  let recordCount = 0;
  let operationCount = 0;
  let listed = 0;
  for (const { at, record, what } of scanRecords(bytes, number)) {
    if (record === undefined) {
      damage.push({ offset: at, what });
      continue;
    }
    recordCount += 1;
    operationCount += record.operations;
    if (listed >= limit) continue;
    const described = describeRecord(bytes, at, record, { firstSequence, limit: limit - listed });
    listed += Math.max(1, described.operations?.length ?? 1);
    records.push(described);
  }
  const isLog = header !== undefined && kind === "log";
  return {
    kind,
    file: file.name,
    bytes: bytes.length,
    number,
    ...(isLog ? { firstSequence } : {}),
    ...(previousNumber > 0 ? { continues: { number: previousNumber, end: previousEnd } } : {}),
    recordCount,
    operationCount,
    records,
    damage,
    isShortened: listed < Math.max(recordCount, operationCount) && listed >= limit,
  };
}

function describeRecord(
  bytes: Uint8Array,
  offset: number,
  record: ValidRecord,
  options: { readonly firstSequence: number; readonly limit: number },
): DescribedRecord {
  const { payloadBytes, durableSequence: durable } = record;
  const base = { offset, payloadBytes, durable };
  switch (record.type) {
    case recordTypeGroup:
      return { ...base, type: "group", operations: describeOperations(bytes, record, options) };
    case recordTypeSeal:
      return { ...base, type: "seal" };
    case recordTypeEdit:
      return { ...base, type: "edit", edit: describeEdit(bytes, record) };
    default:
      return { ...base, type: "unknown" };
  }
}

function describeOperations(
  bytes: Uint8Array,
  record: ValidRecord,
  options: { readonly firstSequence: number; readonly limit: number },
): readonly DescribedEntry[] {
  const entries: DescribedEntry[] = [];
  for (let at = record.payloadAt; at + operationHeaderBytes <= record.next;) {
    const kindAndKey = readU32(bytes, at + 4);
    const kind = kindAndKey >>> 24;
    const keyLength = kindAndKey & keyLengthMask;
    const valueLength = readU32(bytes, at + 8);
    const keyAt = keyOffset(at, kind);
    const valueAt = keyAt + keyLength;
    // If a record is malformed despite a valid checksum, list the operations before the error.
    if (kind > kindExpiring || valueAt + valueLength > record.next) break;
    if (entries.length === options.limit) break;
    entries.push(
      describeEntry({
        kind,
        key: bytes.slice(keyAt, valueAt),
        value: bytes.subarray(valueAt, valueAt + valueLength),
        expiry: kind === kindExpiring ? readU64(bytes, keyAt - expiryBytes) : 0,
        offset: at,
        sequence: options.firstSequence + at,
      }),
    );
    at += operationBytes(kind, keyLength, valueLength);
  }
  return entries;
}

/** Parses an edit's JSON, replaces its base64 keys with previews, and names its blob file figures. */
function describeEdit(bytes: Uint8Array, record: ValidRecord): unknown {
  const text = Buffer.from(bytes.slice(record.payloadAt, record.next)).toString("utf8");
  try {
    return JSON.parse(text, (name, value) => {
      if (name === "blobFiles") {
        const decoded = decodeBlobFiles(new Map([[name, value]]));
        return typeof decoded === "string" ? value : decoded.blobFiles;
      }
      const isKey = name === "smallest" || name === "largest";
      if (!isKey || typeof value !== "string") return value;
      return formatPreview(Buffer.from(value, "base64"));
    });
  } catch {
    return text.trimEnd();
  }
}
