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
  /** Scope of the holder's kernel lock: a network namespace on Linux, otherwise the platform. */
  readonly kernelLock: string;
  /** File name of the holder's liveness socket. */
  readonly livenessSocket: string;
  /** True unless the holder knew the directory to be on a local file system. */
  readonly isRemote: boolean;
  /**
   * 0.1.0's `kernelLock`. Now written empty: 0.1.0 takes over if this matches its own namespace,
   * although its kernel lock does not conflict across Node versions.
   */
  readonly namespace: string;
  /**
   * 0.1.0's `livenessSocket`. Now written empty: 0.1.0 probes a long path truncated, and takes
   * over from a live holder if the truncated path names another file.
   */
  readonly socket: string;
}

export type Liveness = "alive" | "dead" | "unknown";

/** Node removes the socket file when a thread or process ends normally without close(). */
export type SocketState = "listening" | "refused" | "missing" | "unknown";

/** Observations about the holder of a record. */
export interface Evidence {
  /** Result of probing its liveness socket. */
  readonly socket: SocketState;
  /** Result of looking for its process, assuming that it ran on this kernel. */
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

/** `self` is the contender, which already has its kernel lock. Only "dead" permits a takeover. */
export function holderLiveness(holder: LockRecord, self: LockRecord, evidence: Evidence): Liveness {
  if (evidence.socket === "listening") return "alive";
  const hasBootIds = holder.bootId !== "" && self.bootId !== "";
  const isSameBoot = hasBootIds && holder.bootId === self.bootId;
  const isSameHost = isSameBoot || holder.hostname === self.hostname;
  // Only one kernel at a time mounts a local file system, so there the hostname does not matter.
  if (!isSameHost && (holder.isRemote || self.isRemote)) return "unknown";
  if (hasBootIds && !isSameBoot) return "dead";

  // These two outrank the PID, which survives a terminated worker thread or a directory copy.
  if (holder.livenessSocket !== "" && evidence.socket === "refused") return "dead";
  if (holder.kernelLock !== "" && holder.kernelLock === self.kernelLock) return "dead";

  // The holder ran 0.1.0, or it has no socket file.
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

/** A damaged record must not direct a probe at an unrelated socket. */
function isSocketField(value: unknown): value is string {
  return typeof value === "string" && (value === "" || isLivenessSocketName(value));
}

/** `holder` is undefined if the lock is held but no record identifies the holder. */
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
