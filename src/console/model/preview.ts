/** One-line previews of the text and JSON values in the key list. */
import { formatStructured } from "../../core/base/structured-text.ts";
import { decodeText } from "../../core/updates/value-type.ts";
import { type ListedKey, readBatch } from "./api.ts";
import type { Bytes } from "./bytes.ts";

/** The API reads only whole values. With this limit, 100 previews read at most 1.6 MiB of values. */
export const previewBytesMax = 16 << 10;
const previewCharactersMax = 160;

export interface PreviewedKey extends ListedKey {
  /** Absent unless the value is text or JSON, is small enough, and could be read. */
  readonly preview?: string | undefined;
}

export function isTextual({ type }: ListedKey): boolean {
  return type === "text" || type === "json";
}

export function isPreviewable(key: ListedKey): boolean {
  return isTextual(key) && (key.bytes ?? Infinity) <= previewBytesMax;
}

/** Replaces each line break or tab, with the indentation that follows it, by one space. */
export function previewOf(value: Bytes | undefined): string | undefined {
  const text = value && decodeText(value);
  if (text === undefined) return undefined;
  const line = formatStructured(text) ?? text.replace(/(?:\r?\n|\t)(?:\r?\n|[\t ])*/g, " ");
  // A character takes at most two UTF-16 code units.
  const start = [...line.slice(0, 2 * previewCharactersMax)]
    .slice(0, previewCharactersMax)
    .join("");
  return start.length < line.length ? `${start}…` : line;
}

/** Reads the previewable values in one request. If it fails, the keys have no previews. */
export async function addPreviews(
  bucket: string,
  keys: readonly ListedKey[],
  isShown: (key: ListedKey) => boolean,
): Promise<readonly PreviewedKey[]> {
  const wanted = keys.filter((one) => isShown(one) && isPreviewable(one)).map(({ key }) => key);
  if (wanted.length === 0) return keys;
  const values = await readBatch(bucket, wanted).catch(() => []);
  const previews = new Map(wanted.map((key, i) => [key, previewOf(values[i])]));
  return keys.map((one) => ({ ...one, preview: previews.get(one.key) }));
}
