/** Reads user entries from a node's data directory, in token order. */

import type { NodeDirectory, UserEntry } from "../../src/store/node-directory.ts";
import { keyOption, limitOf } from "./arguments.ts";
import { encodingOf } from "./bytes.ts";
import type { Invocation } from "./command.ts";
import { usage } from "./exit.ts";
import { jsonLine } from "./export-formatter.ts";

/** Applies --prefix and --limit. Entries are in token order, so a prefix needs a full scan. */
export async function* chosen(
  { options }: Invocation,
  directory: NodeDirectory,
): AsyncGenerator<UserEntry, void, undefined> {
  const misplaced = ["gte", "lt", "reverse"].find((name) => options[name] !== undefined);
  if (misplaced !== undefined) {
    throw usage(
      `--${misplaced} requires key order, but a node's directory is in token order`,
      "filter with --prefix instead",
    );
  }
  const start = keyOption(options, "prefix") ?? new Uint8Array(0);
  let left = limitOf(options["limit"]) ?? Number.POSITIVE_INFINITY;
  if (left === 0) return;
  for await (const entry of directory.entries()) {
    if (Buffer.compare(entry.key.subarray(0, start.length), start) !== 0) continue;
    yield entry;
    left -= 1;
    if (left === 0) return;
  }
}

export function lineOf(entry: UserEntry, options: Invocation["options"]): string {
  return jsonLine(withSiblings(entry), encodingOf(options));
}

export function withSiblings({ bucket, key, values, expiries, versions }: UserEntry) {
  const siblings = values.map((value, i) => ({ value, expiresAt: expiries[i] }));
  return { bucket, key, siblings, versions };
}
