/** What a command is, as data, and the options that several commands share. */
import type { Engine } from "../../native-free-engine/index.ts";
import { usage } from "./exit.ts";
import type { Output } from "./output.ts";

export interface CommandSpec {
  readonly name: string;
  readonly summary: string;
  /** As commander writes them: `<required>`, `[optional]`. */
  readonly arguments?: readonly (readonly [form: string, meaning: string])[];
  readonly options?: readonly OptionSpec[];
  readonly examples: readonly string[];
  /** Where it is the first word, all that follows is its own to read, `-h` and `--json` too. */
  readonly readsArguments?: true;
  readonly load: () => Promise<Run>;
}

export type OptionSpec = readonly [flags: string, meaning: string];

/** Accepted before or after any command. */
export const globalOptions: readonly OptionSpec[] = [
  ["--db <dir>", "the directory of a database"],
  ["-e, --endpoints <list>", "nodes of a cluster"],
  ["--token-file <file>", "-e: a file with the token that nodes want (KVCTL_TOKEN)"],
  ["--tls", "-e: speak TLS, and believe the authorities that the system knows"],
  ["--tls-ca <file>", "-e: speak TLS, and believe this authority (KVCTL_TLS_CA)"],
  ["--tls-cert <file>", "-e: a certificate to show to nodes (KVCTL_TLS_CERT)"],
  ["--tls-key <file>", "-e: its key (KVCTL_TLS_KEY)"],
  ["--dc <name>", "-e: ask nodes of this data centre while there are any (KVCTL_DC)"],
  ["--json", "print results, messages of failure included, as JSON"],
  ["-V, --version", "print the version"],
];

export const encodings: readonly OptionSpec[] = [
  ["--hex", "keys and values in arguments and lines are hex"],
  ["--base64", "keys and values in arguments and lines are base64"],
];

export const sync: OptionSpec = ["--sync", "--db: return only when it survives a power cut"];

/** Of verbs on a cluster; an embedded database has no use for them. */
export const bucket: OptionSpec = ["--bucket <name>", "-e: in this key space"];
export const timeout: OptionSpec = ["--timeout <time>", "-e: give up after 500ms, 5s …"];
export const strict: OptionSpec = ["--strict", "-e: only owners count, no stand-ins"];
export const readQuorum: OptionSpec = ["--r <n>", "-e: how many replicas must answer a read"];
export const writeQuorum: OptionSpec = ["--w <n>", "-e: how many replicas must have a write"];
export const context: OptionSpec = [
  "--context <token>",
  "-e: the context of the read that the write is based on",
];
export const blind: OptionSpec = ["--blind", "-e: do not read first; may make a sibling"];

export const range: readonly OptionSpec[] = [
  ["--prefix <p>", "only keys that begin so"],
  ["--gte <a>", "--db: from this key on"],
  ["--lt <b>", "--db: up to this key, without it"],
];
export const order: readonly OptionSpec[] = [
  ["--limit <n>", "at most so many entries"],
  ["--reverse", "--db: largest key first"],
];
export const format: OptionSpec = ["--format <form>", "ndjson (default) or tsv: key TAB value"];

/** What a command is given, and how it gets at the database it was told to use. */

/** What the position of the words says about the value of a put. */
export interface ValueSyntax {
  /** The value follows `--`, so `-` is data and does not name stdin. */
  readonly isLiteral: boolean;
  /** A word that makes put read stdin but may be meant as data: `put k -`, `put --sync v`. */
  readonly ambiguousWord: string | undefined;
}

export interface Invocation {
  /** The argument of --db. */
  readonly db: string | undefined;
  /** The argument of --endpoints: nodes of a cluster. */
  readonly endpoints: string | undefined;
  readonly args: readonly (string | undefined)[];
  readonly valueSyntax?: ValueSyntax | undefined;
  readonly options: Readonly<Record<string, unknown>>;
  readonly output: Output;
  /**
   * From now on an interrupt calls this instead of ending the process, so that the command can
   * finish what it holds. A second interrupt ends it anyway.
   */
  onInterrupt(stop: () => void): void;
}

/** A command does its work and says with which exit code kvctl is to end. */
export type Run = (invocation: Invocation) => Promise<number>;

/** `read`: beside a live writer, without the lock. `create`: made where there is none. */
export type Mode = "read" | "write" | "create";

/** `workers: false` saves what a single write has no use for: loading the thread pool. */
export async function withDatabase<T>(
  invocation: Invocation,
  mode: Mode,
  use: (engine: Engine) => Promise<T>,
  { workers = true }: { readonly workers?: boolean } = {},
): Promise<T> {
  const location = databaseOf(invocation);
  // Loaded here and not above: help, usage errors and the cluster's commands start without it.
  const { openEngine } = await import("../../native-free-engine/index.ts");
  const engine = await openEngine(location, {
    readOnly: mode === "read",
    createIfMissing: mode === "create",
    workers,
  });
  let result: T;
  try {
    result = await use(engine);
  } catch (error) {
    // What failed first is the news; a close that fails after it says the same again.
    await engine.close().catch(() => {});
    throw error;
  }
  await engine.close();
  return result;
}

export function databaseOf({ db, endpoints }: Invocation): string {
  if (db !== undefined && db !== "") return db;
  if (endpoints !== undefined && endpoints !== "") {
    throw usage(
      "this command works on a database directory, not on a cluster",
      "name the directory with --db DIR",
    );
  }
  throw usage(
    "which database?",
    "name its directory with --db DIR (KVCTL_DB), or nodes with -e HOST:PORT (KVCTL_ENDPOINTS)",
  );
}

/** Options of the verbs that mean something on one kind of place only. */
const ofClusters = [
  ...["bucket", "r", "w", "strict", "timeout", "context", "blind", "siblings", "resolve"],
  "node",
];
const ofDirectories = ["sync", "gte", "lt", "reverse"];

/** Whether the verb is meant for a cluster; naming both kinds of place is a mistake. */
export function isForCluster({ db, endpoints, options }: Invocation): boolean {
  const hasDirectory = db !== undefined && db !== "";
  const hasNodes = endpoints !== undefined && endpoints !== "";
  if (hasDirectory && hasNodes) {
    throw usage("--db and -e exclude each other", "name a directory or nodes, not both");
  }
  const foreign = hasNodes ? ofDirectories : hasDirectory ? ofClusters : [];
  const misplaced = foreign.find((name) => options[name] !== undefined);
  if (misplaced !== undefined) {
    const why = hasNodes
      ? "is for a directory (--db): a cluster has no order of keys, and syncs each write"
      : "is for a cluster (-e HOST:PORT)";
    throw usage(`--${misplaced} ${why}`);
  }
  return hasNodes;
}
