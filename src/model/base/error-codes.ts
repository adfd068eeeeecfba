/**
 * The registry of cluster error codes. For each code, it defines kvctl's exit code and whether the
 * failed write was applied.
 */

/** Whether a failed operation took effect. With "maybe", later reads may or may not see a write. */
export type Applied = "no" | "maybe" | "yes";

/** Builds an entry of `clusterCodes`. `exit` is the exit code of kvctl. */
function info<E extends number, A extends Applied>(exit: E, applied: A, meaning: string) {
  return { exit, applied, meaning } as const;
}

/** Maps each error code to kvctl's exit code, the default `applied` value and a description. */
export const clusterCodes = {
  // Invalid or conflicting requests, rejected before replication.
  KEY_EMPTY: info(2, "no", "the key is empty"),
  KEY_TOO_LARGE: info(2, "no", "the key exceeds 1,024 bytes"),
  KEY_ENCODING: info(
    2,
    "no",
    "a string cannot be encoded as UTF-8, or a key read as text is not UTF-8",
  ),
  INVALID_ARGUMENT: info(2, "no", "an argument has an invalid type or value"),
  VALUE_ENCODING: info(
    2,
    "no",
    "the value cannot be converted to or from bytes with the chosen valueEncoding",
  ),
  VALUE_TOO_LARGE: info(2, "no", "the value exceeds 1 MiB"),
  QUORUM_INVALID: info(2, "no", "r or w is not between 1 and n"),
  DEADLINE_INVALID: info(2, "no", "the timeout is out of range"),
  RANGE_INVALID: info(2, "no", "a scan's limit or partition number is out of range"),
  TTL_INVALID: info(2, "no", "the TTL or expiry time is out of range"),
  CONTEXT_INVALID: info(2, "no", "the causal context is malformed or its signature does not match"),
  CONTEXT_WRONG_KEY: info(2, "no", "the context is for a different key"),
  CONTEXT_WRONG_CLUSTER: info(2, "no", "the context is from another cluster"),
  CONTEXT_TOO_LARGE: info(2, "no", "the context exceeds 8 KiB"),
  TOO_MANY_SIBLINGS: info(
    4,
    "no",
    "the write would give the key over 64 siblings, or over 4 MiB of them",
  ),
  NOTHING_STAGED: info(
    4,
    "no",
    "there is no pending (staged) membership change to commit or abort",
  ),
  PLAN_CHANGED: info(
    4,
    "no",
    "the list of pending membership changes (the plan) changed after you reviewed it",
  ),
  MAJORITY_LIVE: info(
    4,
    "no",
    "kvctl ring force, which drops lost nodes, was refused because a majority of members is live",
  ),
  INSUFFICIENT_SPACE: info(
    4,
    "no",
    "a leave, weight change, rebalance or commit would give a node more data than its disk has space for",
  ),
  REMOVAL_UNSAFE: info(
    4,
    "no",
    "removing or replacing the node would take over half of a partition's owners in a data centre, and could lose acknowledged writes",
  ),
  CONFLICT: info(
    4,
    "no",
    "the key has siblings that no resolver merged, or other writers kept changing it during the call",
  ),
  PRECONDITION_FAILED: info(
    4,
    "no",
    "the condition of a write, such as ifVersion or ifAbsent, is false, or a put of a number has not read the key's counter",
  ),
  IDEMPOTENCY_KEY_REUSED: info(
    2,
    "no",
    "the value of the HTTP header Idempotency-Key was already used for a different request",
  ),
  WRONG_TYPE: info(4, "no", "the key's value is not of the type that the operation needs"),
  BUCKET_EXISTS: info(4, "no", "the bucket exists with different settings"),
  BUCKET_UNKNOWN: info(3, "no", "the bucket has not been created, or is not in the backup"),
  NOT_FOUND: info(3, "no", "the key of an HTTP request has no value"),
  ROUTE_UNKNOWN: info(2, "no", "the HTTP API has no such path"),
  READ_ONLY: info(2, "no", "the database was opened read-only"),
  CHECKPOINT_EXISTS: info(
    4,
    "no",
    "a checkpoint (a copy of a node's data) with this name already exists",
  ),

  // The cluster is unavailable, or the outcome of the request is unknown.
  QUORUM_UNAVAILABLE: info(6, "no", "too few replicas are reachable"),
  SESSION_NOT_SATISFIED: info(
    6,
    "no",
    "the reachable replicas lack writes that this read-your-writes session has made or read",
  ),
  OVERLOADED: info(6, "no", "too many concurrent requests"),
  NOT_READY: info(6, "no", "the node is starting, or not yet a member"),
  INDEX_BUILDING: info(
    6,
    "no",
    "scans in key order are unavailable until upgraded nodes have indexed their keys",
  ),
  SNAPSHOT_UNAVAILABLE: info(
    6,
    "no",
    "a backup, an export or a listing could not get, or lost, its point-in-time view of the data",
  ),
  HINTS_FULL: info(6, "no", "a node cannot store more writes (hints) for an unreachable owner"),
  DISK_FULL: info(6, "no", "too little free space to accept writes safely"),
  WRITE_TIMEOUT: info(7, "maybe", "too few replicas acknowledged in time"),
  READ_TIMEOUT: info(7, "no", "too few replicas answered in time"),
  CONNECTION_LOST: info(7, "maybe", "the connection closed before the reply"),
  RESULT_TOO_LARGE: info(
    1,
    "yes",
    "the write succeeded but its reply was lost, and nodes keep no result over 4 KiB to send again",
  ),
  NO_ENDPOINT: info(5, "no", "no node could be reached"),
  CLOSED: info(1, "no", "the client or node was closed"),
  ABORTED: info(130, "maybe", "the caller aborted the request"),

  // Protocol, authentication and admission failures.
  PROTOCOL_UNSUPPORTED: info(
    2,
    "no",
    "the remote side does not support the required protocol version",
  ),
  FRAME_INVALID: info(1, "no", "a network message from a client or node is malformed"),
  ORIGIN_REFUSED: info(8, "no", "cross-origin requests and WebSockets from web pages are refused"),
  HOST_REFUSED: info(
    8,
    "no",
    "the node has no client authentication, and the HTTP Host header is not localhost, an IP address or the node's name",
  ),
  TLS_FAILED: info(8, "no", "TLS handshake or certificate check failed"),
  AUTH_REQUIRED: info(8, "no", "the node requires a token or certificate"),
  AUTH_FAILED: info(8, "no", "the token or certificate is invalid or expired"),
  FORBIDDEN: info(
    8,
    "no",
    "the client's credentials lack the required role, or are limited to other key prefixes",
  ),
  PEER_AUTH_FAILED: info(8, "no", "one node failed to authenticate to another"),
  CLUSTER_MISMATCH: info(2, "no", "the node belongs to a different cluster"),
  NODE_UNKNOWN: info(2, "no", "the node is not a cluster member"),
  NODE_ID_IN_USE: info(2, "no", "another live node has this ID or address"),
  JOIN_ABORTED: info(2, "no", "an operator cancelled this node's pending join of the cluster"),
  CLOCK_SKEW: info(2, "no", "node clocks differ by more than a minute"),

  // Failures to start or restore a node.
  CONFIG_INVALID: info(2, "no", "one or more settings are invalid"),
  INSECURE_PERMISSIONS: info(
    2,
    "no",
    "a secret file or data directory is accessible to other users",
  ),
  INSECURE_BIND: info(2, "no", "a non-loopback address requires TLS and authentication"),
  ADDRESS_UNAVAILABLE: info(2, "no", "the node cannot listen on its configured address"),
  DATA_DIR_INVALID: info(2, "no", "the path is not a usable data directory"),
  DATA_DIR_NOT_EMPTY: info(2, "no", "the directory to restore into is not empty"),
  CHECKPOINT_INVALID: info(
    1,
    "no",
    "the path to restore is not a checkpoint (a copy of a node's data), or the checkpoint is corrupt",
  ),
  DATA_DIR_LOCKED: info(2, "no", "another process locked the data directory"),
  IDENTITY_MISMATCH: info(2, "no", "the data directory belongs to a different node or cluster"),
  FORMAT_TOO_NEW: info(2, "no", "the data requires a newer Everwrite version"),
  RESOURCE_EXHAUSTED: info(
    2,
    "no",
    "an operating system limit, such as that on open files, is too low",
  ),
  SEED_UNREACHABLE: info(
    5,
    "no",
    "none of the nodes that this node was told to join (its seed nodes) responded",
  ),

  // Storage failures and bugs on a node.
  CORRUPTION: info(1, "no", "data on disk is corrupt"),
  IO: info(1, "maybe", "a file operation failed"),
  LOG_FAILED: info(1, "maybe", "a write to the write-ahead log failed; the node must restart"),
  INTERNAL: info(1, "maybe", "internal error; this is a bug in Everwrite"),
} as const;

/** The error code of a `ClusterError`. */
export type ClusterCode = keyof typeof clusterCodes;
