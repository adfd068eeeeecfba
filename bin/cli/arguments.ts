/** Parsers for arguments and options that several commands share. */

import { decodeArgument, parseEncoding, quote } from "./bytes.ts";
import { flagOf, type Invocation, type Options } from "./command.ts";
import { CommandError, usageError } from "./exit.ts";
import { readAll, stdinFileBytes } from "./files.ts";
import { parseDuration } from "./units.ts";

export function parseKeyArgument({ args, options }: Invocation): Uint8Array {
  return decodeArgument(args[0] ?? "", parseEncoding(options), "key");
}

/** Decodes the VALUE argument, or reads raw bytes from --file or standard input. */
export async function readValue(
  { args, options, valueSyntax }: Invocation,
  valueBytesMax: number,
  [command, key]: readonly [string, string] = ["put", "KEY"],
): Promise<Uint8Array> {
  const argument = args[1];
  const file = options["file"];
  if (typeof file === "string") {
    if (argument !== undefined) throw usageError("give either VALUE or --file, not both");
    return readAll(file, valueBytesMax);
  }
  if (argument !== undefined && (argument !== "-" || valueSyntax?.followsDoubleDash)) {
    return decodeArgument(argument, parseEncoding(options), "value");
  }
  if (argument === undefined && process.stdin.isTTY) {
    throw usageError("missing value", "give VALUE, --file F, or - to read standard input");
  }
  const fileBytes = stdinFileBytes();
  const value = await readAll("-", valueBytesMax);
  const word = valueSyntax?.ambiguousArgument;
  // In `put k -`, the user may have meant "-" as the value. After an ambiguous argument, reject
  // stdin if it is empty, or is a file that a shell loop has partly read (`while read …; done <
  // file`).
  if (word === undefined || (value.length > 0 && value.length >= fileBytes)) return value;
  const state = value.length === 0 ? "empty" : "a partly read file";
  throw usageError(
    `${quote(word)} is ambiguous: it makes ${command} read standard input, which is ${state}`,
    `to store the argument, use "${command} -- ${key} VALUE"; to store standard input, use "${command} -- ${key}"`,
  );
}

/**
 * Rejects arguments and environment variables that contain U+FFFD. Node substitutes that character
 * for invalid UTF-8, so two different names could collide. The error omits the rejected text, which
 * may be a secret token.
 */
export function rejectInvalidUtf8({ db, endpoints, args, options }: Invocation): void {
  const check = (name: string, value: unknown): void => {
    if (!String(value).includes("\ufffd")) return;
    throw new CommandError("KEY_ENCODING", `${name} is not valid UTF-8, or contains U+FFFD`, {
      hint: "use UTF-8 text, or pass binary keys and values with --hex or --base64",
    });
  };
  check("--db or KVCTL_DB", db);
  check("--endpoints or KVCTL_ENDPOINTS", endpoints);
  for (const [index, text] of args.entries()) check(`argument ${index + 1}`, text);
  for (const [name, value] of Object.entries(options)) {
    check(flagOf(name), value);
  }
  if (!endpoints) return;
  for (const name of ["DC", "TOKEN", "TLS_CA", "TLS_CERT", "TLS_KEY"]) {
    check(`KVCTL_${name}`, process.env[`KVCTL_${name}`]);
  }
}

/** "never" means no expiry even if the bucket has a default TTL. */
export function parseTtl(text: unknown): number | undefined {
  if (typeof text !== "string") return undefined;
  return text === "never" ? Number.POSITIVE_INFINITY : parseDuration(text);
}

/** Parses --ttl and --initial-ttl. */
export function parseTtls(options: Options) {
  const [ttlMs, initialTtlMs] = [parseTtl(options["ttl"]), parseTtl(options["initialTtl"])];
  if (ttlMs !== undefined && initialTtlMs !== undefined)
    throw usageError("--ttl and --initial-ttl are mutually exclusive");
  return { ttlMs, initialTtlMs };
}

/** Returns only the conditions that were given, because an undefined `ifVersion` means "absent". */
export function parseCondition(options: Options): { ifVersion?: string; ifAbsent?: true } {
  const names = ["ifVersion", "ifAbsent", "context", "blind", "prefix"];
  const { ifVersion, ifAbsent } = options;
  if ((ifVersion ?? ifAbsent) === undefined) return {};
  const [first, second] = names.filter((name) => options[name] !== undefined).map(flagOf);
  if (second !== undefined) throw usageError(`${first} and ${second} are mutually exclusive`);
  if (ifVersion === "")
    throw usageError("--if-version is empty", 'use the version from "get --json"');
  return typeof ifVersion === "string" ? { ifVersion } : { ifAbsent: true };
}

export function parseLimit(text: unknown): number | undefined {
  if (text === undefined) return undefined;
  if (text === "Infinity") return Number.MAX_SAFE_INTEGER;
  const limit = Number(text);
  if (/^\d+$/.test(String(text)) && Number.isSafeInteger(limit)) return limit;
  throw usageError(`--limit must be a non-negative integer, got ${String(text)}`);
}

export function parseIntegerOption(options: Options, name: string, min: number, max: number) {
  const text = options[name];
  if (text === undefined) return undefined;
  const number = Number(text);
  if (Number.isInteger(number) && number >= min && number <= max) return number;
  throw usageError(`--${name} must be from ${min} to ${max}, got ${String(text)}`);
}

export function parseKeyOption(options: Options, name: string): Uint8Array | undefined {
  const text = options[name];
  if (typeof text !== "string") return undefined;
  return decodeArgument(text, parseEncoding(options), `--${name}`);
}

export const boundFlags = ["gte", "gt", "lt", "lte"] as const;

/** Converts --prefix, the bounds, --reverse and --limit to scan options. */
export function parseRange(options: Options) {
  const prefix = parseKeyOption(options, "prefix");
  const limits = { reverse: options["reverse"] === true, limit: parseLimit(options["limit"]) };
  const [gte, gt, lt, lte] = boundFlags.map((name) => parseKeyOption(options, name));
  if (gte && gt) throw usageError("give either --gte or --gt, not both");
  if (lt && lte) throw usageError("give either --lt or --lte, not both");
  return { ...limits, prefix, gte, gt, lt, lte };
}

export function parseDelimiter(given: unknown): string | undefined {
  if (given === undefined) return undefined;
  const delimiter = String(given).replace(/^(tab|\\t)$/i, "\t");
  if (/^[^"\r\n]$/.test(delimiter)) return delimiter;
  throw usageError(`--delimiter must be one character or "tab", got ${quote(delimiter)}`);
}
