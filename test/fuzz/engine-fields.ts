/**
 * Locates the numeric fields (lengths, counts and offsets) in the engine's files, so that the
 * fuzzer can mutate them.
 */
import { readU32, readU64 } from "../../native-free-engine/base/bytes.ts";
import { footerBytes } from "../../native-free-engine/sstable/format.ts";
import {
  keyLengthMask,
  operationBytes,
  operationHeaderBytes,
} from "../../native-free-engine/wal/operation.ts";
import {
  fileHeaderBytes,
  recordHeaderBytes,
  recordTypeGroup,
} from "../../native-free-engine/wal/record.ts";
import type { NumericField } from "./bytes-mutator.ts";

/**
 * Returns the positions of the numeric header fields in a WAL or manifest. Covers the file header,
 * each record header and each operation header.
 */
export function fieldsOfRecords(bytes: Uint8Array): readonly NumericField[] {
  if (bytes.length < fileHeaderBytes) return [];
  const fields = [8, 12].map(u32).concat([16, 24, 32, 40].map(u64));
  for (let at = fileHeaderBytes; at + recordHeaderBytes <= bytes.length;) {
    const next = at + recordHeaderBytes + readU32(bytes, at + 4);
    fields.push(u32(at + 4), u32(at + 8), u32(at + 12), u64(at + 16));
    if (bytes[at + 8] === recordTypeGroup) fields.push(...fieldsOfOperations(bytes, at, next));
    if (next > bytes.length || next === at + recordHeaderBytes) break;
    at = next;
  }
  return fields;
}

function fieldsOfOperations(bytes: Uint8Array, record: number, end: number): NumericField[] {
  const fields: NumericField[] = [];
  for (let at = record + recordHeaderBytes; at + operationHeaderBytes <= end;) {
    const kindAndKey = readU32(bytes, at + 4);
    fields.push(u32(at), u32(at + 4), u32(at + 8));
    at += operationBytes(kindAndKey >>> 24, kindAndKey & keyLengthMask, readU32(bytes, at + 8));
  }
  return fields;
}

/**
 * Returns the positions of an SSTable's numeric fields: the block offsets in the index, and the
 * fields of the footer.
 */
export function fieldsOfTable(bytes: Uint8Array): readonly NumericField[] {
  const footer = bytes.length - footerBytes;
  const indexAt = readU64(bytes, footer + 16);
  const blocks = readU32(bytes, footer + 12);
  const offsets = Array.from({ length: blocks + 3 }, (_, i) => u32(indexAt + 4 * i));
  const sections = [16, 32, 48].flatMap((at) => [u64(footer + at), u32(footer + at + 8)]);
  return [...offsets, u64(footer), u32(footer + 8), u32(footer + 12), ...sections];
}

/**
 * Returns every 32-bit word of an SSTable block as a field to mutate. This includes the block
 * header and the entry offsets.
 */
export function fieldsOfBlock(bytes: Uint8Array): readonly NumericField[] {
  const words = Math.floor(bytes.length / 4);
  return Array.from({ length: words }, (_, i) => u32(4 * i));
}

function u32(at: number): NumericField {
  return { at, end: at + 4, form: "u32" };
}

function u64(at: number): NumericField {
  return { at, end: at + 8, form: "u64" };
}
