/**
 * Tests the encoding of the lock record, which identifies the process that holds a directory lock.
 * Also tests the rules for taking over a stale lock.
 */
import { expect, test } from "vitest";
import {
  decodeLockRecord,
  encodeLockRecord,
  holderLiveness,
  type Liveness,
  type LivenessEvidence,
  type LockRecord,
} from "../../../native-free-engine/env/lock-record.ts";

const socket = "LOCK-01234567-89ab-cdef-0123-456789abcdef";
const required = {
  pid: 42,
  startTime: "1000",
  bootId: "boot",
  namespace: "",
  hostname: "host",
  since: 1.7e12,
  nonce: "nonce",
};
const defaults = { pids: "", socket: "", kernelLock: "", livenessSocket: "", isRemote: false };
const record: LockRecord = { ...required, ...defaults };
const self = { ...record, kernelLock: "net:1" };
const noEvidence: LivenessEvidence = { socket: "unknown", process: "unknown" };
const otherHost = { hostname: "other", bootId: "other" };
const withSocket = { livenessSocket: socket };

test.each<[string, Liveness, Partial<LockRecord>, Partial<LivenessEvidence>]>([
  ["no evidence", "unknown", {}, {}],
  ["a running process", "alive", {}, { process: "alive" }],
  ["no process and another hostname", "dead", { hostname: "other" }, { process: "dead" }],
  ["a listening socket", "alive", otherHost, { socket: "listening", process: "dead" }],
  ["a closed socket", "dead", withSocket, { socket: "refused", process: "alive" }],
  ["a missing socket", "dead", withSocket, { socket: "missing" }],
  ["a deleted socket", "alive", withSocket, { socket: "missing", process: "alive" }],
  ["a free kernel lock", "dead", { kernelLock: "net:1" }, { process: "alive" }],
  ["a kernel lock in another namespace", "unknown", { kernelLock: "net:2" }, {}],
  ["a 0.1.0 record and a running process", "alive", { namespace: "net:1" }, { process: "alive" }],
  ["a 0.1.0 record and a free kernel lock", "dead", { namespace: "net:1" }, {}],
  ["another boot ID and hostname", "dead", otherHost, { process: "alive" }],
  ["another boot ID on a network mount", "dead", { bootId: "other", isRemote: true }, {}],
  ["no boot ID", "alive", { bootId: "" }, { process: "alive" }],
])("a holder with %s is %s", (_name, expected, holder, evidence) => {
  expect(holderLiveness({ ...record, ...holder }, self, { ...noEvidence, ...evidence })).toBe(
    expected,
  );
});

test("local evidence is ignored for another host if either side uses a network mount", () => {
  const holder = { ...self, ...otherHost, ...withSocket };
  const evidence: LivenessEvidence = { socket: "refused", process: "dead" };
  expect(holderLiveness({ ...holder, isRemote: true }, self, evidence)).toBe("unknown");
  expect(holderLiveness(holder, { ...self, isRemote: true }, evidence)).toBe("unknown");
});

test("older and newer records decode", () => {
  expect(decodeLockRecord(JSON.stringify({ ...required, future: 1 }))).toEqual(record);
});

test.each(["socket", "livenessSocket"] as const)("%s can only name a lock socket", (field) => {
  expect(decodeLockRecord(encodeLockRecord({ ...record, [field]: socket }))?.[field]).toBe(socket);
  for (const name of ["CURRENT", "LOCK", `../${socket}`, `${socket}/`, "LOCK-"]) {
    expect(decodeLockRecord(encodeLockRecord({ ...record, [field]: name }))).toBeUndefined();
  }
});

test("a record round-trips, and truncated or mistyped records are rejected", () => {
  expect(decodeLockRecord(encodeLockRecord(record))).toEqual(record);
  const text = encodeLockRecord(record).trim();
  for (let length = 0; length < text.length; length++) {
    expect(decodeLockRecord(text.slice(0, length))).toBeUndefined();
  }
  for (const key of Object.keys(record)) {
    const isOptional = key in defaults;
    for (const wrong of [
      isOptional ? 1 : undefined,
      null,
      {},
      [],
      key === "pid" || key === "since" ? "1" : 1,
    ]) {
      expect(decodeLockRecord(JSON.stringify({ ...record, [key]: wrong }))).toBeUndefined();
    }
  }
  for (const pid of [0, -1, 1.5, 2 ** 60]) {
    expect(decodeLockRecord(JSON.stringify({ ...record, pid }))).toBeUndefined();
  }
});
