/** dump: what stands in one file of a database, without opening the database. */

import { join } from "node:path";
import { limitOf } from "../lib/arguments.ts";
import { quote } from "../lib/bytes.ts";
import type { CommandSpec, Invocation } from "../lib/command.ts";
import { CommandError, exits } from "../lib/exit.ts";
import { exists } from "../lib/files.ts";

export const dumpCommand: CommandSpec = {
  name: "dump",
  summary: "describe one log, table or manifest file",
  arguments: [["<file>", "its path, or its name in --db"]],
  options: [["--limit <n>", "list at most so many entries, blocks or records (default 1000)"]],
  examples: ["kvctl dump data/000012.log", "kvctl --db data dump MANIFEST-000001 --json"],
  run: dump,
};

/** Exits 1 where something is damaged, as `verify` does. */
async function dump(invocation: Invocation): Promise<number> {
  const { options, output } = invocation;
  const path = pathOf(invocation);
  const limit = limitOf(options["limit"]);
  const { describeFile } = await import("../../native-free-engine/inspect.ts");
  const description = await describeFile(path, limit === undefined ? {} : { limit });
  if (description.kind === "other") {
    throw new CommandError("FILE", `${path} is no file of a database, by its name`, {
      hint: "databases hold 000001.log, 000002.sst, MANIFEST-000003 and CURRENT",
    });
  }
  await output.result(description, outline(description));
  const isDamaged = "damage" in description && description.damage.length > 0;
  return isDamaged ? exits.failure : exits.ok;
}

/** As given, or else in the directory of --db. */
function pathOf({ args, db }: Invocation): string {
  const path = args[0] ?? "";
  if (exists(path)) return path;
  const inside = db === undefined ? undefined : join(db, path);
  if (inside !== undefined && exists(inside)) return inside;
  throw new CommandError("FILE", `no such file: ${path}`);
}

/** Any plain object as indented text: one line for a fact, one for each member of a list. */

function outline(value: object, indent = ""): string {
  return Object.entries(value)
    .filter(([, field]) => field !== undefined)
    .map(([name, field]) => {
      const brief = briefly(field);
      if (brief !== undefined) return `${indent}${name}: ${brief}\n`;
      if (Array.isArray(field)) return `${indent}${name}: ${listOf(field, `${indent}  `)}`;
      return `${indent}${name}:\n${outline(field as object, `${indent}  `)}`;
    })
    .join("");
}

/** Members below each other; of each, what is brief on one line and its own lists below that. */
function listOf(items: readonly unknown[], indent: string): string {
  if (items.length === 0) return "none\n";
  const lines = items.map((item) => {
    const brief = briefly(item);
    if (brief !== undefined) return `${indent}${brief}\n`;
    const fields = Object.entries(item as object).filter(([, field]) => field !== undefined);
    const facts = fields.flatMap(([name, field]) => {
      const fact = briefly(field);
      return fact === undefined ? [] : [`${name}=${fact}`];
    });
    const rest = fields.filter(([, field]) => briefly(field) === undefined);
    return `${indent}${facts.join("  ")}\n${outline(Object.fromEntries(rest), `${indent}    `)}`;
  });
  return `${items.length}\n${lines.join("")}`;
}

/** What fits into a line beside others; undefined for what has parts. */
function briefly(value: unknown): string | undefined {
  if (typeof value === "string") {
    // Quoted only where the reader could not tell where it begins and ends.
    return /^[\x21-\x7e]+$/.test(value) ? value : JSON.stringify(value);
  }
  if (typeof value !== "object" || value === null) return String(value);
  // Keys and values are {"text": …} or {"hex": …}.
  const [only, ...others] = Object.entries(value);
  if (only === undefined || others.length > 0 || typeof only[1] !== "string") return undefined;
  if (only[0] === "text") return quote(only[1]);
  return only[0] === "hex" ? `0x${only[1]}` : undefined;
}
