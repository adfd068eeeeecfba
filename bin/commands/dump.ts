/** dump: prints the contents of one database file without opening the database. */

import { join } from "node:path";
import { findDatabaseDirectory } from "../../src/files/volumes.ts";
import { parseLimit } from "../cli/arguments.ts";
import { quote } from "../cli/bytes.ts";
import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { CommandError, exitCodes } from "../cli/exit.ts";
import { exists } from "../cli/files.ts";
import { withOutputFile } from "../cli/output-file.ts";

export const dumpCommand: CommandSpec = {
  name: "dump",
  summary: "print the contents of a WAL, SSTable, blob or manifest file",
  arguments: [["<file>", "file path, or a file name inside --db"]],
  options: [
    ["--limit <n>", "maximum number of entries, blocks or records to list (default 1000)"],
    flags.out,
  ],
  examples: ["kvctl dump data/000012.log", "kvctl --db data dump MANIFEST-000001 --json"],
  run: withOutputFile("replace", dump),
};

/** Prints the file. Returns exit code 1 if the file is corrupt, as `kvctl verify` does. */
async function dump(invocation: Invocation): Promise<number> {
  const { options, output } = invocation;
  const path = resolvePath(invocation);
  const limit = parseLimit(options["limit"]);
  const { describeFile } = await import("../../native-free-engine/inspect.ts");
  const description = await describeFile(path, limit);
  if (description.kind === "other") {
    throw new CommandError("FILE", `${path} is not a database file name`, {
      hint: "expected a name such as 000001.log, 000002.sst, 000002.blob, MANIFEST-000003 or CURRENT",
    });
  }
  await output.result(description, formatObject(description));
  const isDamaged = "damage" in description && description.damage.length > 0;
  return isDamaged ? exitCodes.failure : exitCodes.ok;
}

/** Finds the file to dump. Tries the path as given, then relative to the --db directory. */
function resolvePath({ args, db }: Invocation): string {
  const path = args[0] ?? "";
  if (exists(path)) return path;
  const inside = db === undefined ? undefined : join(findDatabaseDirectory(db), path);
  if (inside !== undefined && exists(inside)) return inside;
  throw new CommandError("FILE", `no such file: ${path}`);
}

/** Formats a plain object as indented text, with one line per field or list item. */
function formatObject(value: object, indent = ""): string {
  return Object.entries(value)
    .filter(([, field]) => field !== undefined)
    .map(([name, field]) => {
      const scalar = formatScalar(field);
      if (scalar !== undefined) return `${indent}${name}: ${scalar}\n`;
      if (Array.isArray(field)) return `${indent}${name}: ${formatList(field, `${indent}  `)}`;
      return `${indent}${name}:\n${formatObject(field as object, `${indent}  `)}`;
    })
    .join("");
}

/** Formats each item's scalar fields on one line, and its nested fields below that line. */
function formatList(items: readonly unknown[], indent: string): string {
  if (items.length === 0) return "none\n";
  const lines = items.map((item) => {
    const scalar = formatScalar(item);
    if (scalar !== undefined) return `${indent}${scalar}\n`;
    const fields = Object.entries(item as object).filter(([, field]) => field !== undefined);
    const pairs = fields.flatMap(([name, field]) => {
      const text = formatScalar(field);
      return text === undefined ? [] : [`${name}=${text}`];
    });
    const rest = fields.filter(([, field]) => formatScalar(field) === undefined);
    const nested = formatObject(Object.fromEntries(rest), `${indent}    `);
    return `${indent}${pairs.join("  ")}\n${nested}`;
  });
  return `${items.length}\n${lines.join("")}`;
}

/** Formats a value that fits on one line. Returns undefined for a nested object or array. */
function formatScalar(value: unknown): string | undefined {
  if (typeof value === "string") {
    // Quote a string unless it consists entirely of visible ASCII characters.
    return /^[\x21-\x7e]+$/.test(value) ? value : JSON.stringify(value);
  }
  if (typeof value !== "object" || value === null) return String(value);
  // describeFile() wraps each key and value as {"text": …} or {"hex": …}. Print only the content.
  const [only, ...others] = Object.entries(value);
  if (only === undefined || others.length > 0 || typeof only[1] !== "string") return undefined;
  if (only[0] === "text") return quote(only[1]);
  return only[0] === "hex" ? `0x${only[1]}` : undefined;
}
