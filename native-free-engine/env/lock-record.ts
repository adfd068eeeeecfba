/**
 * The record in a LOCK file, and the rules that decide whether its holder is still alive.
 * This file does no I/O: node-lock.ts collects the evidence.
 */
import { EngineError, selfLockRemedy } from "../errors.ts";

/** The content of a LOCK file, as one line of JSON. Unknown or unused string fields are empty. */
export interface LockRecord {
  readonly pid: number;
  /** Process start time in clock ticks since boot. Detects PID reuse. */
  readonly startTime: string;
  readonly bootId: string;
  /** ID of the lock holder's PID namespace, such as "pid:[4026531836]". */
  readonly pids: string;
  readonly hostname: string;
  /** When the lock was acquired, in Unix milliseconds. */
  readonly since: number;
  /** A random ID, generated each time the lock is acquired. */
  readonly nonce: string;
  /**
   * Scope of the holder's OS-level lock. On Linux, the lock is an abstract socket and the scope is
   * the network namespace ID. On other systems, the scope is the platform name.
   */
  readonly kernelLock: string;
  /** File name of the Unix socket on which the holder listens to show that it is alive. */
  readonly livenessSocket: string;
  /** True if the directory may be on a network file system. */
  readonly isRemote: boolean;
  /** In a LOCK file of release 0.1.0, the network namespace ID. Later releases write it empty. */
  readonly namespace: string;
  /** In a LOCK file of release 0.1.0, the name of the holder's socket. Later releases write it empty. */
  readonly socket: string;
}

export type Liveness = "alive" | "dead" | "unknown";

/**
 * Result of connecting to a lock holder's socket. If the holder exits normally without calling
 * close(), Node removes the socket file, and the result is "missing".
 */
export type SocketState = "listening" | "refused" | "missing" | "unknown";

/** Observations used to decide whether the process named in a LOCK file is still alive. */
export interface LivenessEvidence {
  /** Result of connecting to the lock holder's liveness socket. */
  readonly socket: SocketState;
  /** Result of looking up the lock holder's PID. Valid only if the holder ran on this host. */
  readonly process: Liveness;
}

export interface LockHolder {
  readonly pid: number;
  readonly hostname: string;
  /** When the lock was acquired, in Unix milliseconds. */
  readonly since: number;
  /** True if the holder is the calling process. */
  readonly isSelf: boolean;
}

/**
 * Decides whether the holder of a LOCK file is alive. `self` describes the process that wants the
 * lock and has already taken the kernel lock. Only the result "dead" permits a takeover.
 */
export function holderLiveness(
  holder: LockRecord,
  self: LockRecord,
  evidence: LivenessEvidence,
): Liveness {
  if (evidence.socket === "listening") return "alive";
  const hasBootIds = holder.bootId !== "" && self.bootId !== "";
  const isSameBoot = hasBootIds && holder.bootId === self.bootId;
  const isSameHost = isSameBoot || holder.hostname === self.hostname;
  // A holder on another host cannot be checked. This applies only to network file systems, because
  // two hosts cannot mount a local file system at the same time.
  if (!isSameHost && (holder.isRemote || self.isRemote)) return "unknown";
  if (hasBootIds && !isSameBoot) return "dead";

  // The lock is stale if the holder's socket refuses connections, or if we now hold the same kernel
  // lock. The PID may still be alive, for example if the holder was a terminated worker thread or
  // the directory is a copy.
  if (holder.livenessSocket !== "" && evidence.socket === "refused") return "dead";
  if (holder.kernelLock !== "" && holder.kernelLock === self.kernelLock) return "dead";

  // Fall back to the PID and the fields of release 0.1.0, which are less reliable.
  if (!isSameHost && evidence.socket === "unknown") return "unknown";
  if (evidence.process === "alive") return "alive";
  if (holder.namespace !== "" && holder.namespace === self.kernelLock) return "dead";
  return evidence.socket === "unknown" ? evidence.process : "dead";
}

export function isLivenessSocketName(name: string): boolean {
  return /^LOCK-[\da-f-]{36}$/.test(name);
}

export function encodeLockRecord(record: LockRecord): string {
  return `${JSON.stringify(record)}\n`;
}

/** Whether `text` is a lock record, or what a crash can leave of one. */
export function isOwnLockText(text: string): boolean {
  const start = '{"pid":';
  const written = text.split("\0", 1)[0]!;
  if (written === "") return /^\0*$/.test(text);
  return start.startsWith(written) || written.startsWith(start) || !!decodeLockRecord(text);
}

/** Parses a LOCK file. Returns undefined if it holds no valid record. Ignores unknown fields. */
export function decodeLockRecord(text: string): LockRecord | undefined {
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch {
    return undefined;
  }
  if (typeof parsed !== "object" || parsed === null) return undefined;
  const fields: Partial<Record<keyof LockRecord, unknown>> = parsed;
  const { pid, startTime, bootId, namespace, hostname, since, nonce } = fields;
  // LOCK files written by older releases lack these fields.
  const { pids = "", socket = "", kernelLock = "", livenessSocket = "", isRemote = false } = fields;
  if (typeof pid !== "number" || !Number.isSafeInteger(pid) || pid <= 0) return undefined;
  if (typeof since !== "number" || typeof isRemote !== "boolean") return undefined;
  if (typeof startTime !== "string" || typeof bootId !== "string") return undefined;
  if (typeof namespace !== "string" || typeof hostname !== "string") return undefined;
  if (typeof nonce !== "string" || typeof pids !== "string") return undefined;
  if (typeof kernelLock !== "string") return undefined;
  if (!isEmptyOrSocketName(socket) || !isEmptyOrSocketName(livenessSocket)) return undefined;
  const identity = { pid, startTime, bootId, pids, hostname, since, nonce };
  return { ...identity, kernelLock, livenessSocket, isRemote, namespace, socket };
}

/** Validates a socket name, so that a corrupt LOCK file cannot point to an unrelated socket. */
function isEmptyOrSocketName(value: unknown): value is string {
  return typeof value === "string" && (value === "" || isLivenessSocketName(value));
}

/** Builds the LOCKED error. `holder` is undefined if no LOCK record identifies the holder. */
export function lockedError(
  directory: string,
  holder: LockHolder | undefined,
  advice = "",
): EngineError {
  const remedy = holder?.isSelf ? selfLockRemedy : advice;
  return new EngineError("LOCKED", `${directory} is locked: ${describeHolder(holder)}${remedy}`);
}

function describeHolder(holder: LockHolder | undefined): string {
  if (holder === undefined) return "another process has it open";
  const { pid, hostname, since, isSelf } = holder;
  const subject = isSelf ? `this process (${pid})` : `process ${pid}`;
  // A damaged record may hold an invalid time, which would make `toISOString` throw.
  const date = new Date(since);
  const time = Number.isNaN(date.getTime()) ? "an unknown time" : date.toISOString();
  return `${subject} on ${hostname} has had it open since ${time}`;
}
