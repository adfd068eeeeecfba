/** The definition of a command, its shared options, and the invocation that it receives. */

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
  /** Returns the exit code. Imports the engine, client or server dynamically, to keep help fast. */
  run(invocation: Invocation): Promise<number>;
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

/** Options that several commands share. */
export const flags = {
  encodings: [
    ["--hex", "keys and values in arguments and lines are hex"],
    ["--base64", "keys and values in arguments and lines are base64"],
  ],
  sync: ["--sync", "--db: return only when it survives a power cut"],
  bucket: ["--bucket <name>", "-e: in this key space"],
  timeout: ["--timeout <time>", "-e: give up after 500ms, 5s …"],
  strict: ["--strict", "-e: only owners count, no stand-ins"],
  readQuorum: ["--r <n>", "-e: how many replicas must answer a read"],
  writeQuorum: ["--w <n>", "-e: how many replicas must have a write"],
  context: ["--context <token>", "-e: the context of the read that the write is based on"],
  blind: ["--blind", "-e: do not read first; may make a sibling"],
  range: [
    ["--prefix <p>", "only keys that begin so"],
    ["--gte <a>", "--db: from this key on"],
    ["--lt <b>", "--db: up to this key, without it"],
  ],
  order: [
    ["--limit <n>", "at most so many entries"],
    ["--reverse", "--db: largest key first"],
  ],
  format: ["--format <form>", "ndjson (default) or tsv: key TAB value"],
  stage: ["--stage", "only propose it: kvctl plan shows it, commit does it"],
  yes: ["--yes", "do not ask; without a terminal, as in scripts, nobody is asked"],
} as const;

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

/** Options of the verbs that mean something on one kind of place only. */
const ofClusters = [
  "bucket",
  "r",
  "w",
  "strict",
  "timeout",
  "context",
  "blind",
  "siblings",
  "resolve",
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
