/**
 * Reads resource usage of other processes from Linux's /proc. The loopback byte count is
 * system-wide, so it is accurate only on an otherwise idle machine.
 */
import { readFileSync } from "node:fs";

export interface ProcessUsage {
  readonly cpuMs: number;
  readonly peakBytes: number;
  /** Bytes written to storage. Linux counts a page when the process dirties it in the cache. */
  readonly writtenBytes: number;
  /** Bytes returned by read system calls, including those from sockets and the page cache. */
  readonly readBytes: number;
}

const msPerTick = 10;

export function readProcessUsage(pid: number): ProcessUsage {
  // Split only the text after the parenthesized process name, which may contain spaces.
  const fields = readOrEmpty(`/proc/${pid}/stat`).split(") ").at(-1)?.split(" ") ?? [];
  const [userTicks, systemTicks] = [fields[11], fields[12]].map(Number);
  const peak = /^VmHWM:\s+(\d+) kB$/m.exec(readOrEmpty(`/proc/${pid}/status`));
  const io = readOrEmpty(`/proc/${pid}/io`);
  const written = /^write_bytes: (\d+)$/m.exec(io);
  const read = /^rchar: (\d+)$/m.exec(io);
  return {
    cpuMs: ((userTicks ?? 0) + (systemTicks ?? 0)) * msPerTick,
    peakBytes: Number(peak?.[1] ?? 0) * 1024,
    writtenBytes: Number(written?.[1] ?? 0),
    readBytes: Number(read?.[1] ?? 0),
  };
}

/** Total loopback traffic, including TCP headers and ACKs. */
export function loopbackBytes(): number {
  const found = /^\s*lo:\s*(\d+)/m.exec(readOrEmpty("/proc/net/dev"));
  return Number(found?.[1] ?? 0);
}

function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return "";
  }
}
