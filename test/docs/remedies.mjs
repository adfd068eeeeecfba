/** Adds the API's options to kvctl's remedies (bin/cli/advice.ts), for the page of errors. */

const inBothApis = {
  KEY_ENCODING: 'pass a `Uint8Array`, and read binary keys with `keyEncoding: "view"`',
  PRECONDITION_FAILED: "read the key again, and decide whether to repeat the write",
};

const inClusterApi = {
  ...inBothApis,
  ADDRESS_UNAVAILABLE: "set `listen` or `redis`",
  AUTH_REQUIRED: "pass `token`, or `tls.cert` and `tls.key`",
  BUCKET_EXISTS: "call `buckets` or `setBucket`",
  BUCKET_UNKNOWN: "call `buckets` or `createBucket`",
  CONFIG_INVALID: "correct the settings of `startNode`, or the `node` option of `open`",
  CONFLICT: "read `values`, or pass `resolve`; for a busy key, retry or raise `timeoutMs`",
  DATA_DIR_INVALID: "change `data`, or the location of `open`",
  DATA_DIR_LOCKED: "change `data`, or share the directory with `open`",
  DEADLINE_INVALID: "set `timeoutMs` between 10 and 60,000",
  FORBIDDEN: "change `token` or `tls.cert`",
  IDENTITY_MISMATCH: "set `data` and `join`",
  INSECURE_BIND: "set `listen`, `tlsCert` and `tokenFile`, or `insecure`",
  JOIN_ABORTED: "set `data` and `join`",
  NO_ENDPOINT: "pass `tls.ca` for a TLS cluster",
  QUORUM_INVALID: "set `r` and `w`",
  READ_TIMEOUT: "raise `timeoutMs`",
  SEED_UNREACHABLE: "check `join`",
  TLS_FAILED: "pass `tls.ca`, `tls.cert` and `tls.key`",
  TOO_MANY_SIBLINGS: "read `values`, then `put` with that read's `context`",
  WRITE_TIMEOUT: "raise `timeoutMs`",
};

const inEngineApi = {
  ...inBothApis,
  CORRUPTION: "call `verifyEngine` and `salvageEngine`",
  DATABASE_MISSING: "open it without `readOnly` or `createIfMissing: false`",
  LOCKED: "reuse the open handle, pass `readOnly: true`, or switch to `open`",
};

function join(advice, inApi) {
  return inApi === undefined ? advice : `${advice}. API: ${inApi}`;
}

export function clusterRemedy({ code, advice }) {
  return join(advice, inClusterApi[code]);
}

export function engineRemedy({ code, advice }) {
  // kvctl's remedy is for an aborted write. The engine aborts only watches.
  if (code === "ABORTED") return "start a new watch, with a new `signal`";
  return join(advice, inEngineApi[code]);
}
