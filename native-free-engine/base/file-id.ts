/** Identifies a file regardless of its path. */
import fs from "node:fs";
import { hasCode } from "../errors.ts";

/** Returns the device and inode numbers of the file at `path`, or undefined if there is none. */
export function fileIdSync(path: string): string | undefined {
  try {
    const { dev, ino } = fs.statSync(path, { bigint: true });
    return `${dev}:${ino}`;
  } catch (error) {
    if (hasCode(error, "ENOENT", "ENOTDIR", "ESTALE")) return undefined;
    throw error;
  }
}
