/** Lets a test show that a directory has not changed. */
import { createHash } from "node:crypto";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";

/** Returns the name, mode, modification time and hash of the directory and of each entry. */
export function directoryContents(directory: string): string[] {
  return [".", ...readdirSync(directory).sort()].map((name) => {
    const stats = statSync(join(directory, name));
    const bytes = stats.isFile() ? readFileSync(join(directory, name)) : "";
    const hash = createHash("sha256").update(bytes).digest("hex");
    return `${name} ${stats.mode} ${stats.mtimeMs} ${hash}`;
  });
}
