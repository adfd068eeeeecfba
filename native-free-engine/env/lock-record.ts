/**
 * The record in a LOCK file, and the rules that decide whether its holder is still alive.
 * This file does no I/O: node-lock.ts collects the evidence.
 */
import { EngineError } from "../errors.ts";

/** Stored as one line of JSON. A string is empty if its value is unknown or does not apply. */
export interface LockRecord {
  readonly pid: number;
  /** Process start time in clock ticks since boot. Detects PID reuse. */
  readonly startTime: string;
  readonly bootId: string;
  /** The holder's PID namespace. */
  readonly pids: string;
  readonly hostname: string;
  /** Wall-clock time of acquisition, in milliseconds. */
  readonly since: number;
  /** Unique to each acquisition. */
  readonly nonce: string;
  /**
   * Where the holder's OS-level lock excludes other processes: the ID of its network namespace on
   * Linux, or the platform name elsewhere.
   */
  readonly kernelLock: string;
  /** File name of the Unix socket on which the holder listens to show that it is alive. */
  readonly livenessSocket: string;
  /** True unless the holder knew the directory to be on a local file system. */
  readonly isRemote: boolean;
  /**
   * The field that release 0.1.0 uses for `kernelLock`. It is written empty, because 0.1.0 takes
   * over the lock if the value matches its own namespace. That takeover is unsafe when the two
   * processes run different Node versions, as their kernel locks then do not conflict.
   */
  readonly namespace: string;
  /**
   * The field that release 0.1.0 uses for `livenessSocket`. It is written empty, because 0.1.0
   * truncates long socket paths, and could probe the wrong file and take a live holder's lock.
   */
  readonly socket: string;
}

export type Liveness = "alive" | "dead" | "unknown";

/**
 * Result of connecting to a lock holder's socket. The socket is "missing" also if the holder exited
 * normally without close(), because Node then removes the socket file.
 */
export type SocketState = "listening" | "refused" | "missing" | "unknown";

/** Observations used to decide whether the process named in a LOCK file is still alive. */
export interface LivenessEvidence {
  /** Result of connecting to the lock holder's liveness socket. */
  readonly socket: SocketState;
  /** Result of looking up the lock holder's PID, assuming that it ran on this kernel. */
  readonly process: Liveness;
}

export interface LockHolder {
  readonly pid: number;
  readonly hostname: string;
  /** Wall-clock time of acquisition, in milliseconds. */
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
  // A holder on another host cannot be checked. On a local file system, however, a different
  // hostname does not imply another running host, because only one kernel can mount it.
  if (!isSameHost && (holder.isRemote || self.isRemote)) return "unknown";
  if (hasBootIds && !isSameBoot) return "dead";

  // Check the socket and the kernel lock before the PID. The PID may be alive without holding the
  // lock, if the holder was a terminated worker thread or the directory is a copy.
  if (holder.livenessSocket !== "" && evidence.socket === "refused") return "dead";
  if (holder.kernelLock !== "" && holder.kernelLock === self.kernelLock) return "dead";

  // Fall back to weaker evidence: the holder ran release 0.1.0 or has no socket file.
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

/** Returns undefined for an empty, truncated or foreign file. Ignores unknown fields. */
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
  // Older records lack these fields.
  const { pids = "", socket = "", kernelLock = "", livenessSocket = "", isRemote = false } = fields;
  if (typeof pid !== "number" || !Number.isSafeInteger(pid) || pid <= 0) return undefined;
  if (typeof since !== "number" || typeof isRemote !== "boolean") return undefined;
  if (typeof startTime !== "string" || typeof bootId !== "string") return undefined;
  if (typeof namespace !== "string" || typeof hostname !== "string") return undefined;
  if (typeof nonce !== "string" || typeof pids !== "string") return undefined;
  if (typeof kernelLock !== "string") return undefined;
  if (!isSocketField(socket) || !isSocketField(livenessSocket)) return undefined;
  const identity = { pid, startTime, bootId, pids, hostname, since, nonce };
  return { ...identity, kernelLock, livenessSocket, isRemote, namespace, socket };
}

/** Validates a socket name, so that a corrupt LOCK file cannot point to an unrelated socket. */
function isSocketField(value: unknown): value is string {
  return typeof value === "string" && (value === "" || isLivenessSocketName(value));
}

/** Builds the LOCKED error. `holder` is undefined if no LOCK record identifies the holder. */
export function lockedError(
  directory: string,
  holder: LockHolder | undefined,
  advice = "",
): EngineError {
  return new EngineError("LOCKED", `${directory} is locked: ${describeHolder(holder)}${advice}`);
}

function describeHolder(holder: LockHolder | undefined): string {
  if (holder === undefined) return "another process has it open";
  const { pid, hostname, since, isSelf } = holder;
  const subject = isSelf ? `this process (${pid})` : `process ${pid}`;
  // A damaged record may hold a time for which `toISOString` throws.
  const date = new Date(since);
  const time = Number.isNaN(date.getTime()) ? "an unknown time" : date.toISOString();
  return `${subject} on ${hostname} has had it open since ${time}`;
}
