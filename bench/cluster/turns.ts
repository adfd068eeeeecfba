/**
 * Measures the CPU time of the nodes' event-loop turns, which excludes waits for a core. A preloaded
 * timer reads the main thread's CPU time. Several short turns may pass between two readings, so the
 * result is an upper bound.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

/** The timer slows down in an idle node, whose CPU time is measured too. */
const preload = `
  import { appendFileSync, openSync, readSync } from "node:fs";
  import { isMainThread } from "node:worker_threads";
  if (isMainThread) {
    const [file, text] = [openSync("/proc/thread-self/schedstat", "r"), Buffer.alloc(64)];
    const readMs = () => parseInt(text.toString("latin1", 0, readSync(file, text, 0, 64, 0))) / 1e6;
    const check = (beforeMs, intervalMs) => {
      const totalMs = readMs();
      if (totalMs - beforeMs >= 10) appendFileSync("turns-" + process.pid, totalMs - beforeMs + " ");
      const nextMs = totalMs - beforeMs > intervalMs / 10 ? 5 : Math.min(2 * intervalMs, 50);
      setTimeout(check, nextMs, totalMs, nextMs).unref();
    };
    check(readMs(), 5);
  }`;

/** Flags for Node.js. */
export const turnTimingFlags: readonly string[] = [
  "--import",
  `data:text/javascript,${encodeURIComponent(preload)}`,
];

/** Returns the turns of at least 10 ms since the last call. `directory` is the node's working directory. */
export function takeTurnsMs(directory: string, pid: number): number[] {
  const path = join(directory, `turns-${pid}`);
  const text = readFileSync(path, { encoding: "latin1", flag: "a+" });
  writeFileSync(path, "");
  return text.split(" ").slice(0, -1).map(Number);
}
