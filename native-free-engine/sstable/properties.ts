/**
 * Table properties: JSON in the table metadata, sufficient to rebuild the table's manifest entry.
 * There is no creation timestamp, so identical inputs produce identical files.
 */
import { toBase64 } from "../base/bytes.ts";
import { decodeBlobFiles, encodeBlobFiles, type HasBlobFiles } from "../blob/usage.ts";
import type { TableInfo } from "./table-info.ts";

/** Returns zeroed table statistics. The writer fills them in, and verification recomputes them. */
export function emptyTableCounts() {
  return {
    entries: 0,
    tombstones: 0,
    /** Number of distinct keys. `entries` counts every version. */
    keys: 0,
    keyBytes: 0,
    valueBytes: 0,
    /** Earliest expiry time of any entry, or 0 if none expires. */
    firstExpiry: 0,
    /** Total size of the block bodies before compression. */
    rawBytes: 0,
    deflatedBlocks: 0,
    blocks: 0,
  };
}

export interface TableProperties
  extends Readonly<ReturnType<typeof emptyTableCounts>>,
    HasBlobFiles {
  /** The level in which the table was created. A trivial move does not update this field. */
  readonly level: number;
  readonly minSequence: number;
  readonly maxSequence: number;
  readonly smallest: Uint8Array;
  readonly largest: Uint8Array;
  /** With `blobFiles`: where to sample the table, so that blob bytes count (sample.ts). */
  readonly samplePlaces?: readonly number[];
}

/** Returns the oldest table format that can hold the table. */
export function tableVersionOf({ blobFiles }: TableProperties): number {
  return blobFiles === undefined ? 1 : 2;
}

const numericFields = [
  "level",
  "entries",
  "tombstones",
  "keys",
  "keyBytes",
  "valueBytes",
  "minSequence",
  "maxSequence",
  "firstExpiry",
  "blocks",
  "deflatedBlocks",
  "rawBytes",
] as const;

export function encodeProperties(properties: TableProperties): Uint8Array {
  const fields: Record<string, unknown> = { formatVersion: tableVersionOf(properties) };
  for (const name of numericFields) fields[name] = properties[name];
  fields["smallest"] = toBase64(properties.smallest);
  fields["largest"] = toBase64(properties.largest);
  fields["blobFiles"] = properties.blobFiles && encodeBlobFiles(properties.blobFiles);
  fields["blobRawBytes"] = properties.blobRawBytes;
  fields["samplePlaces"] = properties.samplePlaces;
  return new Uint8Array(Buffer.from(JSON.stringify(fields), "latin1"));
}

/** Returns the properties, or an error message. Unknown fields are ignored. */
export function decodeProperties(
  bytes: Uint8Array,
  at: number,
  length: number,
): TableProperties | string {
  let parsed: unknown;
  try {
    const view = Buffer.from(bytes.buffer, bytes.byteOffset + at, length);
    parsed = JSON.parse(view.toString("latin1"));
  } catch {
    return "properties are not JSON";
  }
  if (typeof parsed !== "object" || parsed === null) return "properties are not an object";
  const fields = new Map<string, unknown>(Object.entries(parsed));
  const numbers = {} as Record<(typeof numericFields)[number], number>;
  for (const name of numericFields) {
    const value = fields.get(name);
    if (!Number.isSafeInteger(value) || (value as number) < 0)
      return `property ${name} is not a non-negative integer`;
    numbers[name] = value as number;
  }
  const smallest = fields.get("smallest");
  const largest = fields.get("largest");
  if (typeof smallest !== "string" || typeof largest !== "string")
    return 'table property "smallest" or "largest" is missing';
  const blobs = decodeBlobFiles(fields);
  if (typeof blobs === "string") return blobs;
  const samplePlaces = fields.get("samplePlaces");
  const isPlace = (place: unknown) =>
    typeof place === "number" && place >= 0 && place < numbers.blocks;
  const hasPlaces = Array.isArray(samplePlaces) && samplePlaces.every(isPlace);
  if (samplePlaces !== undefined && !hasPlaces)
    return "samplePlaces is not a list of block positions";
  return {
    ...numbers,
    ...blobs,
    ...(hasPlaces && { samplePlaces }),
    smallest: new Uint8Array(Buffer.from(smallest, "base64")),
    largest: new Uint8Array(Buffer.from(largest, "base64")),
  };
}

/** Builds a table's manifest entry from its properties. */
export function toTableInfo(properties: TableProperties, number: number, bytes: number): TableInfo {
  const { rawBytes, blobFiles, blobRawBytes } = properties;
  return {
    number,
    bytes,
    ...(rawBytes > bytes && { rawBytes }),
    smallest: properties.smallest,
    largest: properties.largest,
    entries: properties.entries,
    tombstones: properties.tombstones,
    minSequence: properties.minSequence,
    maxSequence: properties.maxSequence,
    firstExpiry: properties.firstExpiry,
    ...(blobFiles && { blobFiles }),
    ...(blobRawBytes !== undefined && { blobRawBytes }),
  };
}
