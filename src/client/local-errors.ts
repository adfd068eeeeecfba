/**
 * Words the errors of a local database. Its node and client describe a failure by owners, quorums and
 * connections, but its user has only a directory and processes. Codes and `applied` do not change.
 */
import { lockTimeoutProblem } from "../core/base/failure.ts";
import { type ClusterError, isError, withMessage } from "../errors.ts";

export interface LocalContext {
  /** The directory, or ":memory:". */
  readonly name: string;
  /** The other process that runs the node. */
  readonly holderPid: number | undefined;
  /** Why the last attempt to reach or start the node failed. */
  readonly openFailure: string | undefined;
  /** True if the directory belongs to a member of a larger cluster. */
  readonly hasPeers: boolean;
}

type Failure = Pick<ClusterError, "code" | "message" | "applied">;

export const replacedDatabaseMessage = "the database was deleted or replaced; open it again";

/** Matches "the node" and "node 1", but not a part of a path. */
const nodePattern = /(?<![^\s(])(?:(?:the|this) node(?: \d+)?|node \d+)(?![\w/\\-])/g;
const storageCodePattern = /\b(IO|LOG_FAILED|CORRUPTION)\b/;
const replicationOptionPattern = /, (r|w|strict|onDegraded)\b/g;

export function localMessageOf(failure: Failure, context: LocalContext): string {
  const { code, message, applied } = failure;
  const { name, openFailure, hasPeers } = context;
  const isConnectionError = code === "NO_ENDPOINT" || code === "CONNECTION_LOST";
  // Callers recognize a wait for a transaction's lock by its text.
  if (message.includes(lockTimeoutProblem)) return message;
  if (hasPeers && !isConnectionError)
    return message + (code.endsWith("_TIMEOUT") ? holderAdviceOf(context) : "");
  const outcome = applied === "maybe" ? "; the write may have been applied" : "";
  switch (code) {
    case "DISK_FULL":
      return `the disk that holds ${name} is full${outcome}; free up space, or delete keys`;
    case "CONNECTION_LOST": {
      const next = openFailure === undefined ? "" : `; cannot open it again: ${openFailure}`;
      return `the process that held ${name} exited or disconnected before it replied${outcome}${next}`;
    }
    case "NO_ENDPOINT":
      if (openFailure !== undefined) return `cannot open ${name}: ${openFailure}`;
      return describeTimeout(message, outcome, context);
    case "READ_TIMEOUT":
    case "WRITE_TIMEOUT":
    case "QUORUM_UNAVAILABLE":
    case "SNAPSHOT_UNAVAILABLE":
      return describeTimeout(message, outcome, context);
    case "NOT_READY":
      return `${name} is still opening, or another process is taking it over; retry`;
    case "OVERLOADED":
    case "CLOSED":
    case "CORRUPTION":
    case "INDEX_BUILDING":
    case "IO":
    case "LOG_FAILED":
      return message.replace(nodePattern, "the database");
    default:
      return message;
  }
}

function describeTimeout(message: string, outcome: string, context: LocalContext): string {
  const { name } = context;
  const storageCode = storageCodePattern.exec(message.replaceAll(name, ""))?.[0];
  if (storageCode !== undefined)
    return `a file operation in ${name} failed with ${storageCode}${outcome}; check the disk`;
  const limit = /within \d+ ms/.exec(message)?.[0] ?? "in time";
  const suspect = name === ":memory:" ? "this process" : "this process or the disk";
  const advice = holderAdviceOf(context) || `; ${suspect} may be overloaded`;
  return `the database in ${name} did not answer ${limit}${outcome}${advice}`;
}

function holderAdviceOf({ name, holderPid }: LocalContext): string {
  if (holderPid === undefined) return "";
  return `; process ${holderPid} holds ${name}, and may be paused or blocked, as in execSync`;
}

/** Throws the error, without the options of replication in its list of valid options. */
export function rethrowWithLocalOptions(error: unknown): never {
  if (!isError(error) || !/^\w+ (has no option|takes an options object) /.test(error.message))
    throw error;
  const listAt = Math.max(error.message.lastIndexOf("valid options: "), 0);
  const list = error.message.slice(listAt).replace(replicationOptionPattern, "");
  throw withMessage(error, error.message.slice(0, listAt) + list);
}
