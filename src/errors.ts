/**
 * The registry of cluster error codes. It defines each `err.code`, kvctl's exit code for it, and
 * whether the failed write was applied. Nodes send the code and message, which clients throw as a
 * ClusterError. This module does not load the engine.
 */

/** Whether a failed operation took effect. After "maybe", a later read may or may not see it. */
export type Applied = "no" | "maybe" | "yes";

interface CodeInfo {
  readonly exit: number;
  readonly applied: Applied;
  readonly meaning: string;
}

/** Invalid or conflicting requests, rejected before replication. */
const requestCodes = {
  KEY_EMPTY: { exit: 2, applied: "no", meaning: "the key is empty" },
  KEY_TOO_LARGE: { exit: 2, applied: "no", meaning: "the key exceeds keyBytesMax" },
  KEY_ENCODING: { exit: 2, applied: "no", meaning: "the text cannot be encoded as UTF-8" },
  INVALID_ARGUMENT: { exit: 2, applied: "no", meaning: "an argument has an invalid type or value" },
  VALUE_TOO_LARGE: { exit: 2, applied: "no", meaning: "the value exceeds valueBytesMax" },
  QUORUM_INVALID: { exit: 2, applied: "no", meaning: "r or w is not between 1 and n" },
  DEADLINE_INVALID: { exit: 2, applied: "no", meaning: "the timeout is out of range" },
  RANGE_INVALID: { exit: 2, applied: "no", meaning: "the scan start is out of range" },
  TTL_INVALID: { exit: 2, applied: "no", meaning: "the TTL or expiry time is out of range" },
  CONTEXT_INVALID: {
    exit: 2,
    applied: "no",
    meaning: "the causal context is malformed or its signature does not match",
  },
  CONTEXT_WRONG_KEY: { exit: 2, applied: "no", meaning: "the context is for a different key" },
  CONTEXT_WRONG_CLUSTER: { exit: 2, applied: "no", meaning: "the context is from another cluster" },
  CONTEXT_TOO_LARGE: { exit: 2, applied: "no", meaning: "the context exceeds contextBytesMax" },
  TOO_MANY_SIBLINGS: { exit: 4, applied: "no", meaning: "the write exceeds the sibling limit" },
  NOTHING_STAGED: { exit: 4, applied: "no", meaning: "no membership change to commit or abort" },
  PLAN_CHANGED: {
    exit: 4,
    applied: "no",
    meaning: "the membership plan changed after it was reviewed",
  },
  MAJORITY_LIVE: {
    exit: 4,
    applied: "no",
    meaning: "ring force was refused because a majority of members is live",
  },
  CONFLICT: { exit: 4, applied: "no", meaning: "the key has unresolved siblings" },
  BUCKET_EXISTS: { exit: 4, applied: "no", meaning: "the bucket exists with different settings" },
  BUCKET_UNKNOWN: { exit: 3, applied: "no", meaning: "the bucket has not been created" },
  CHECKPOINT_EXISTS: { exit: 4, applied: "no", meaning: "the checkpoint name is already in use" },
} as const satisfies Record<string, CodeInfo>;

/** The cluster is unavailable, or the outcome of the request is unknown. */
const availabilityCodes = {
  QUORUM_UNAVAILABLE: { exit: 6, applied: "no", meaning: "too few replicas are reachable" },
  SESSION_NOT_SATISFIED: {
    exit: 6,
    applied: "no",
    meaning: "the reachable replicas lack writes that the session has seen",
  },
  OVERLOADED: { exit: 6, applied: "no", meaning: "too many concurrent requests" },
  NOT_READY: { exit: 6, applied: "no", meaning: "the node is starting, or not yet a member" },
  HINTS_FULL: { exit: 6, applied: "no", meaning: "no space for hints for an unreachable owner" },
  DISK_FULL: { exit: 6, applied: "no", meaning: "too little free space to accept writes safely" },
  WRITE_TIMEOUT: { exit: 7, applied: "maybe", meaning: "too few replicas acknowledged in time" },
  READ_TIMEOUT: { exit: 7, applied: "no", meaning: "too few replicas answered in time" },
  CONNECTION_LOST: { exit: 7, applied: "maybe", meaning: "the connection closed before the reply" },
  NO_ENDPOINT: { exit: 5, applied: "no", meaning: "no node could be reached" },
  CLOSED: { exit: 1, applied: "no", meaning: "the client or node was closed" },
  ABORTED: { exit: 130, applied: "maybe", meaning: "the caller aborted the request" },
} as const satisfies Record<string, CodeInfo>;

/** Protocol, authentication and admission failures. */
const connectionCodes = {
  PROTOCOL_UNSUPPORTED: {
    exit: 2,
    applied: "no",
    meaning: "the remote side does not support the required protocol version",
  },
  FRAME_INVALID: { exit: 1, applied: "no", meaning: "a protocol frame is malformed" },
  ORIGIN_REFUSED: { exit: 8, applied: "no", meaning: "connections from web pages are refused" },
  TLS_FAILED: { exit: 8, applied: "no", meaning: "TLS handshake or certificate check failed" },
  AUTH_REQUIRED: { exit: 8, applied: "no", meaning: "the node requires a token or certificate" },
  AUTH_FAILED: {
    exit: 8,
    applied: "no",
    meaning: "the token or certificate is invalid or expired",
  },
  FORBIDDEN: { exit: 8, applied: "no", meaning: "the client's role or key prefixes deny access" },
  PEER_AUTH_FAILED: { exit: 8, applied: "no", meaning: "a peer failed to authenticate" },
  CLUSTER_MISMATCH: { exit: 2, applied: "no", meaning: "the node belongs to a different cluster" },
  NODE_UNKNOWN: { exit: 2, applied: "no", meaning: "the node is not a cluster member" },
  NODE_ID_IN_USE: {
    exit: 2,
    applied: "no",
    meaning: "another live node has this ID or address",
  },
  JOIN_ABORTED: { exit: 2, applied: "no", meaning: "this node's join was aborted" },
  CLOCK_SKEW: { exit: 2, applied: "no", meaning: "node clocks differ by more than a minute" },
} as const satisfies Record<string, CodeInfo>;

/** Failures to start or restore a node. */
const startupCodes = {
  CONFIG_INVALID: { exit: 2, applied: "no", meaning: "one or more settings are invalid" },
  INSECURE_PERMISSIONS: {
    exit: 2,
    applied: "no",
    meaning: "a secret file or data directory is accessible to other users",
  },
  INSECURE_BIND: {
    exit: 2,
    applied: "no",
    meaning: "a non-loopback address requires TLS and authentication",
  },
  ADDRESS_UNAVAILABLE: { exit: 2, applied: "no", meaning: "cannot listen on the address" },
  DATA_DIR_INVALID: { exit: 2, applied: "no", meaning: "the path is not a usable data directory" },
  DATA_DIR_NOT_EMPTY: { exit: 2, applied: "no", meaning: "the target directory is not empty" },
  CHECKPOINT_INVALID: {
    exit: 1,
    applied: "no",
    meaning: "the path is not a node checkpoint, or the checkpoint is corrupt",
  },
  DATA_DIR_LOCKED: { exit: 2, applied: "no", meaning: "another process locked the data directory" },
  IDENTITY_MISMATCH: {
    exit: 2,
    applied: "no",
    meaning: "the data directory belongs to a different node or cluster",
  },
  FORMAT_TOO_NEW: {
    exit: 2,
    applied: "no",
    meaning: "the data requires a newer Everwrite version",
  },
  RESOURCE_EXHAUSTED: { exit: 2, applied: "no", meaning: "an operating system limit is too low" },
  SEED_UNREACHABLE: { exit: 5, applied: "no", meaning: "no seed node responded" },
} as const satisfies Record<string, CodeInfo>;

/** Storage failures and bugs on a node. */
const nodeFailureCodes = {
  CORRUPTION: { exit: 1, applied: "no", meaning: "data on disk is corrupt" },
  IO: { exit: 1, applied: "maybe", meaning: "a file operation failed" },
  LOG_FAILED: { exit: 1, applied: "maybe", meaning: "a WAL write failed; the node must restart" },
  INTERNAL: { exit: 1, applied: "maybe", meaning: "internal error; this is a bug in Everwrite" },
} as const satisfies Record<string, CodeInfo>;

/** Maps each error code to kvctl's exit code, the default `applied` value and a description. */
export const clusterCodes = {
  ...requestCodes,
  ...availabilityCodes,
  ...connectionCodes,
  ...startupCodes,
  ...nodeFailureCodes,
} as const;

export type ClusterCode = keyof typeof clusterCodes;

export interface ClusterErrorOptions {
  readonly cause?: unknown;
  readonly applied?: Applied;
}

/**
 * An error from a client or node. `code` is stable across releases. `applied` reports whether the
 * operation took effect, and defaults to the value in `clusterCodes`.
 */
export class ClusterError extends Error {
  override readonly name = "ClusterError";
  readonly code: ClusterCode;
  readonly applied: Applied;

  constructor(code: ClusterCode, message: string, options: ClusterErrorOptions = {}) {
    super(message, "cause" in options ? { cause: options.cause } : undefined);
    this.code = code;
    this.applied = options.applied ?? clusterCodes[code].applied;
  }
}

/** Returns true if this release knows `code`. Nodes of other releases may send unknown codes. */
export function isClusterCode(code: string): code is ClusterCode {
  return Object.hasOwn(clusterCodes, code);
}

export function isClusterError(error: unknown, code?: ClusterCode): error is ClusterError {
  return error instanceof ClusterError && (code === undefined || error.code === code);
}

/** The message of any thrown value. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

export function invalidArgument(message: string): ClusterError {
  return new ClusterError("INVALID_ARGUMENT", message);
}
