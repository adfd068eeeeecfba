/**
 * Defines kvctl's exit codes and error codes, and converts thrown errors to printable failures.
 * `engineCodes` and `clusterCodes` define the exit codes for engine and cluster errors.
 */

import { advice } from "./advice.ts";

export const exitCodes = {
  ok: 0,
  /** A bug, corruption or an operating system error. */
  failure: 1,
  usage: 2,
  /** The requested item, such as a key, was not found. */
  missing: 3,
  /** The key has unresolved siblings, a value of the wrong type, or fails a condition. */
  conflict: 4,
  /** Partial success: lines were skipped, data was lost, or the cluster is degraded. */
  partial: 9,
  interrupted: 130,
} as const;

export interface CommandErrorOptions {
  readonly line?: number;
  /** The process exit code. */
  readonly exit?: number;
  /** The remedy, as one sentence without a full stop. */
  readonly hint?: string | undefined;
  readonly cause?: unknown;
}

/** Error codes that only kvctl raises. */
export const commandCodes = {
  USAGE: { exit: 2, applied: "no", meaning: "invalid command, option or argument" },
  FILE: { exit: 2, applied: "no", meaning: "a file is invalid or cannot be read or written" },
  FILE_EXISTS: { exit: 2, applied: "no", meaning: "the output file already exists" },
  NOT_FOUND: { exit: 3, applied: "no", meaning: "the key or token does not exist" },
  BAD_LINE: { exit: 2, applied: "no", meaning: "a line of the file to import is invalid" },
  NOT_TEXT: {
    exit: 2,
    applied: "no",
    meaning: "a key or value cannot be represented in CSV or TSV",
  },
  NOT_RESOLVED: { exit: 4, applied: "no", meaning: "the resolver cannot merge the siblings" },
  NODE_DIRECTORY: {
    exit: 2,
    applied: "no",
    meaning: "the command cannot write directly to a cluster node's data directory",
  },
  PACKAGE_MISSING: {
    exit: 2,
    applied: "no",
    meaning: "a LevelDB import cannot load classic-level",
  },
  SOURCE_LOCKED: { exit: 1, applied: "no", meaning: "the LevelDB database to import is in use" },
  SOURCE_DAMAGED: { exit: 1, applied: "no", meaning: "the LevelDB database to import is corrupt" },
  BACKUP_INVALID: { exit: 1, applied: "no", meaning: "the file is damaged or is not a backup" },
  CLUSTER_DEGRADED: {
    exit: 6,
    applied: "no",
    meaning:
      "a backup or restore found a node down, or data still being copied between nodes, such as hints",
  },
  INTERRUPTED: { exit: 130, applied: "maybe", meaning: "a signal stopped a backup command" },
  DEMO_NODE: {
    exit: 1,
    applied: "no",
    meaning: "a node of the demo cluster failed to start, or did not finish a step in time",
  },
} as const;

export class CommandError extends Error {
  override readonly name = "CommandError";
  readonly code: string;
  /** The process exit code. */
  readonly exit: number;
  readonly hint: string | undefined;
  /** The line of the input that the message names, if any. */
  readonly line: number | undefined;

  constructor(code: string, message: string, options: CommandErrorOptions = {}) {
    super(message, "cause" in options ? { cause: options.cause } : undefined);
    this.code = code;
    const known: Partial<Record<string, { exit: number }>> = commandCodes;
    this.exit = options.exit ?? known[code]?.exit ?? exitCodes.usage;
    this.hint = options.hint ?? advice[code];
    this.line = options.line;
  }
}

export function usageError(message: string, hint?: string): CommandError {
  return new CommandError("USAGE", message, { hint });
}

export function wrongTypeError(): CommandError {
  const message = "the key's value is not a counter";
  return new CommandError("WRONG_TYPE", message, { exit: exitCodes.conflict });
}

export interface CommandFailure {
  /** The process exit code. */
  readonly exit: number;
  readonly code: string;
  readonly message: string;
  readonly hint: string | undefined;
  /** Whether the failed operation took effect, if the error reports it. */
  readonly applied?: string | undefined;
  /** The database file in which the error occurred. `offset` is a byte position in that file. */
  readonly file?: string | undefined;
  readonly offset?: number | undefined;
}

/** Converts a thrown error to a printable failure. `exitByCode` maps error codes to exit codes. */
export function describeFailure(
  error: unknown,
  exitByCode: Readonly<Record<string, { readonly exit: number }>>,
): CommandFailure {
  if (error instanceof CommandError) {
    const { exit, code, message, hint } = error;
    return { exit, code, message, hint };
  }
  const thrown = error instanceof Error ? (error as Error & Record<string, unknown>) : undefined;
  const code = typeof thrown?.["code"] === "string" ? thrown["code"] : "INTERNAL";
  const place = thrown?.["place"] as { file?: string; offset?: number } | undefined;
  const applied = thrown?.["applied"];
  const message = thrown?.message ?? String(error);
  return {
    exit: exitByCode[code]?.exit ?? exitCodes.failure,
    code,
    message,
    hint: typeof thrown?.["hint"] === "string" ? thrown["hint"] : advice[code],
    applied: typeof applied === "string" ? applied : undefined,
    file: place?.file,
    offset: place?.offset,
  };
}
