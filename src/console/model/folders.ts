/** Groups keys into folders. A folder is a key prefix that ends with "/". */
import { formatKey, parseKey } from "./bytes.ts";

/** A key with one character per byte. It sorts as the bytes do, and need not be valid UTF-8. */
export type SortKey = string;

interface PathSegment {
  readonly name: string;
  readonly prefix: string;
}

export function sortKeyOf(key: string): SortKey {
  return String.fromCharCode(...parseKey(key));
}

/** The inverse of `sortKeyOf`. */
export function formatPath(path: SortKey): string {
  return formatKey(Uint8Array.from(path, (byte) => byte.charCodeAt(0)));
}

/** Returns the key up to its first "/" after the prefix, or undefined if it has none. */
export function folderOf(key: SortKey, prefix: SortKey): SortKey | undefined {
  const slash = key.indexOf("/", prefix.length);
  return slash < 0 ? undefined : key.slice(0, slash + 1);
}

/** Returns the lowest key above all keys of a folder. "0" is the byte after "/". */
export function folderEnd(folder: SortKey): SortKey {
  return `${folder.slice(0, -1)}0`;
}

/** Omits the folders of the prefix from a key. A key that would become empty stays whole. */
export function relativeName(key: string, prefix: string): string {
  const start = sortKeyOf(prefix).lastIndexOf("/") + 1;
  return formatPath(sortKeyOf(key).slice(start)) || key;
}

/** Splits a prefix after each "/", outermost folder first. */
export function pathOf(prefix: string): PathSegment[] {
  const path = sortKeyOf(prefix);
  return Array.from(path.matchAll(/[^/]*\/|[^/]+/g), ({ 0: segment, index }) => ({
    name: formatPath(segment),
    prefix: formatPath(path.slice(0, index + segment.length)),
  }));
}
