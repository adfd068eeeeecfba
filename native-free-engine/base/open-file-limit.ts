/** Reads the process's limit on open files. Only Linux reports it. */
import { readdirSync, readFileSync } from "node:fs";

/** Assumed where the limit is unknown. It is the limit of the C runtime on Windows. */
const assumedOpenFileLimit = 8192;

/** Throws or returns NaN if the limit is unknown. */
export function readOpenFileLimit(): number {
  return Number(/^Max open files\s+(\d+)/m.exec(readFileSync("/proc/self/limits", "utf8"))?.[1]);
}

/** Returns the process's limit on open files, or Infinity if it is unknown. */
export function openFileLimit(): number {
  try {
    return readOpenFileLimit() || Number.POSITIVE_INFINITY;
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** Returns how many more files the process can open. */
export function spareDescriptors(): number {
  const limit = openFileLimit();
  if (limit === Number.POSITIVE_INFINITY) return assumedOpenFileLimit;
  try {
    return limit - readdirSync("/proc/self/fd").length;
  } catch {
    // Listing the directory takes a descriptor too.
    return 0;
  }
}
