/**
 * The default remedy for each error code, printed below the error and by `kvctl explain`. Each is
 * one sentence without a full stop. Self-explanatory codes have no entry.
 * test/docs/remedies.mjs adds the API's options for docs/errors.md.
 */

export const advice: Readonly<Record<string, string>> = {
  ABORTED: "an aborted write may still be applied; repeat it only if it is safe to apply twice",
  ADDRESS_UNAVAILABLE: "the port may be in use; choose another with --listen",
  AUTH_FAILED: 'check for expired credentials; create new ones with "kvctl token" or "kvctl cert"',
  AUTH_REQUIRED:
    "pass a token with --token-file, or a client certificate with --tls-cert and --tls-key",
  BAD_LINE: "use --on-error skip to ignore invalid lines",
  CLOCK_SKEW: "synchronize the clocks of all nodes with NTP",
  CLUSTER_MISMATCH: "check that all addresses belong to the same cluster",
  CONFIG_INVALID: 'see "kvctl serve --help"; flags override EVERWRITE_* variables and --config',
  BUCKET_EXISTS: 'view the bucket with "kvctl bucket list", or change it with "kvctl bucket set"',
  BUCKET_UNKNOWN: 'check the name with "kvctl bucket list", or run "kvctl bucket create"',
  READ_ONLY: "write through a path and a user that have write access",
  CHECKPOINT_EXISTS: "to reuse the name, first delete the old checkpoint directory on each node",
  CHECKPOINT_INVALID: 'pass one node\'s directory (such as node-2) from "kvctl checkpoint"',
  CONFLICT: "print all values with --siblings, or merge them with --resolve lww|union|counter",
  CONNECTION_LOST:
    'repeat a write only if it is safe to apply twice; check the nodes with "kvctl status"',
  CONTEXT_INVALID: "read the key again and pass the returned context unchanged",
  CONTEXT_TOO_LARGE: "read the key again and use the returned context",
  CONTEXT_WRONG_CLUSTER: "read the key from this cluster and use the returned context",
  CONTEXT_WRONG_KEY: "read the key that you want to write and use the returned context",
  CORRUPTION:
    'put back any file that a copy omitted; otherwise run "kvctl verify" to locate the damage, ' +
    'and "kvctl salvage" to recover the intact data',
  DATABASE_MISSING: 'check the path, or create a database with "kvctl put" or "kvctl import"',
  DATA_DIR_INVALID: "set --data to an empty directory or a node's data directory",
  DATA_DIR_NOT_EMPTY: "use a directory that is empty or does not exist",
  DATA_DIR_LOCKED: "stop the node that is using the directory, or choose a different --data",
  DEADLINE_INVALID: "set --timeout between 10ms and 60s",
  DISK_FULL: "free disk space; a running node or database resumes automatically",
  FORBIDDEN: 'use credentials with the required role and prefixes; see "kvctl token --help"',
  FORMAT_TOO_NEW: "upgrade Everwrite to the version that wrote the data, or a newer one",
  HINTS_FULL: "restart the unreachable owner, or free disk space on the nodes storing its hints",
  IDENTITY_MISMATCH: "use this node's data directory, or an empty directory with --join",
  INSECURE_BIND:
    "listen on 127.0.0.1, configure TLS and authentication, or use --insecure on a trusted network",
  INSECURE_PERMISSIONS: "run the chmod command shown in the error message",
  JOIN_ABORTED: "to join again, start the node with an empty directory and --join",
  KEY_ENCODING: "pass binary data with --hex or --base64",
  LOCKED: "stop the process that holds the lock; get, scan, export, stats and verify need no lock",
  LOG_FAILED: "check the disk for errors before retrying",
  MAJORITY_LIVE: 'use "kvctl leave" or "kvctl remove" instead, or list every lost node in --lost',
  NODE_ID_IN_USE: "stop the other node process, or use a different address",
  NODE_UNKNOWN:
    'list the members with "kvctl status"; a node that left must rejoin with an empty directory',
  NOT_READY: 'retry shortly; check the nodes with "kvctl status"',
  NOT_RESOLVED:
    "inspect the values with --siblings; union needs JSON arrays, counter needs encoded counters",
  NOT_TEXT: "use --format ndjson, --hex or --base64",
  NOTHING_STAGED:
    'add --stage to "kvctl leave", "kvctl remove", "kvctl weight" or "kvctl serve --join"',
  NO_ENDPOINT:
    'check the address, and that "kvctl serve" is running; pass --tls-ca for a TLS cluster',
  OVERLOADED: "retry later with fewer concurrent requests",
  PEER_AUTH_FAILED: "give all nodes the same peer secret, or certificates from the same CA",
  PLAN_CHANGED: 'review the current plan with "kvctl plan"',
  PRECONDITION_FAILED: 'nothing was written; "kvctl get KEY --json" shows the current value',
  QUORUM_INVALID: 'set --r and --w between 1 and n; "kvctl status" shows n',
  QUORUM_UNAVAILABLE:
    'start the nodes that "kvctl status" shows as down; if most are permanently lost, ' +
    'see "kvctl ring force"',
  READ_TIMEOUT: 'retry, or start the nodes that "kvctl status" shows as down',
  IDEMPOTENCY_KEY_REUSED: "nothing was written; send a new key with each new request",
  INSUFFICIENT_SPACE:
    'nothing was changed; to preview a change together with a join, pass --stage to both and run "kvctl plan"',
  REMOVAL_UNSAFE:
    'nothing was changed; "kvctl status" shows unfinished removals, and "kvctl remove --accept-loss" gives up the data of a stopped node',
  RESULT_TOO_LARGE: "the write was applied; do not repeat it, but read its keys",
  RESOURCE_EXHAUSTED: "raise the limit named in the error message, then restart the node",
  SEED_UNREACHABLE: "start one of the seed nodes, or check the addresses in --join",
  SESSION_NOT_SATISFIED: "retry when more nodes are up",
  TLS_FAILED:
    "pass the cluster's CA with --tls-ca, and your certificate with --tls-cert and --tls-key",
  TOO_MANY_SIBLINGS:
    'inspect the values with "get KEY --siblings", then replace them using "put" without --blind',
  TTL_INVALID: "use a positive duration of at most ten years, such as 500ms, 1h or 7d",
  WRITE_TIMEOUT: "the write may still be applied; repeat it only if it is safe to apply twice",
  WRONG_TYPE: 'inspect the value with "kvctl get", and delete it or use another key',
  PACKAGE_MISSING: 'run "npm install classic-level" in the working directory',
  BACKUP_INVALID: "copy the file again, or use another backup",
  CLUSTER_DEGRADED:
    "start or remove the nodes that are down, fix full or stalled disks, or wait longer with --wait 10m; " +
    "to back up the reachable data, use --allow-degraded",
  INTERRUPTED: "run the same command again",
  SOURCE_LOCKED: "stop the application that has the database open, then import again",
  SOURCE_DAMAGED:
    "restore a backup; or copy the directory, delete the damaged file from the copy, " +
    "run ClassicLevel.repair() on the copy and import it",
};
