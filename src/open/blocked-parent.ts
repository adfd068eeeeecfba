/**
 * Detects a holder that started this process with `execSync` or `spawnSync`, and so cannot answer it.
 * It needs Linux's /proc. Elsewhere the opener times out.
 */
import fs from "node:fs";
import type { Socket } from "node:net";
import { sleep } from "../../native-free-engine/base/real-timers.ts";

const sampleMs = 50;
const samplesMax = 20;
/** Clock ticks of 10 ms that a sleeping process's other threads may use during the samples. */
const idleTicksMax = 5;

interface ProcessStat {
  readonly pid: number;
  readonly state: string;
  readonly parent: number;
  readonly cpuTicks: number;
  readonly startTime: number;
}

/** True if `pid` is an ancestor that sleeps for 1 s without answering a request. Never rejects. */
export async function isBlockedParent(
  pid: number,
  connect: () => Promise<Socket>,
): Promise<boolean> {
  let child = statOf(process.pid);
  while (child !== undefined && child.parent !== pid) child = statOf(child.parent);
  if (child === undefined) return false;
  const probe = await connect().catch(() => undefined);
  if (probe === undefined) return false;
  try {
    const hasReplied = new Promise<boolean>((resolve) => {
      probe.on("data", () => resolve(true)).on("close", () => resolve(true));
    });
    probe.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let sleepingSince: number | undefined;
    for (let sample = 0; sample < samplesMax; sample++) {
      if (await Promise.race([hasReplied, sleep(sampleMs)])) return false;
      const stat = statOf(pid);
      // A holder that is only busy answers later.
      if (stat === undefined || !isPolling(stat)) return false;
      sleepingSince ??= stat.cpuTicks;
      if (stat.cpuTicks - sleepingSince > idleTicksMax) return false;
    }
    return isNewestChild(child);
  } finally {
    probe.destroy();
  }
}

/** `spawnSync` polls in an event loop of its own. `Atomics.wait` and debuggers wait for a futex. */
function isPolling({ pid, state }: ProcessStat): boolean {
  return state === "S" && !readProc(`${pid}/wchan`).includes("futex");
}

/** A parent starts no process while it waits. If it has a newer child, it waits for that one. */
function isNewestChild({ parent, startTime }: ProcessStat): boolean {
  const stats = fs.readdirSync("/proc").map((name) => statOf(Number(name)));
  return !stats.some((stat) => stat?.parent === parent && stat.startTime > startTime);
}

function statOf(pid: number): ProcessStat | undefined {
  const text = pid > 0 ? readProc(`${pid}/stat`) : "";
  if (text === "") return undefined;
  // The command may contain spaces. `fields` starts after it, at field 3 of proc_pid_stat(5).
  const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
  const field = (number: number): number => Number(fields[number - 3]);
  const cpuTicks = field(14) + field(15);
  return { pid, state: fields[0]!, parent: field(4), cpuTicks, startTime: field(22) };
}

function readProc(path: string): string {
  try {
    return fs.readFileSync(`/proc/${path}`, "latin1");
  } catch {
    return "";
  }
}
