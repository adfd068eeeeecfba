/**
 * Suspends a store's processes between its turns with SIGSTOP. Its compactions, garbage collection and
 * JIT compilation then take CPU time only from its own turns.
 */
import { setTimeout as sleep } from "node:timers/promises";

export const canSuspend = process.platform !== "win32";

/** Time for a cluster's third replica to acknowledge the last writes, which would otherwise time out. */
const lastWritesMs = 100;

/** Resumes the processes of a cluster, runs `turn`, and suspends them. */
export async function takeTurn<T>(pids: readonly number[], turn: () => Promise<T>): Promise<T> {
  resume(pids);
  try {
    return await turn();
  } finally {
    await sleep(lastWritesMs);
    suspend(pids);
  }
}

export function suspend(pids: readonly number[]): void {
  signalAll(pids, "SIGSTOP");
}

/** Call this before stopping the processes, because a suspended process cannot handle SIGTERM. */
export function resume(pids: readonly number[]): void {
  signalAll(pids, "SIGCONT");
}

function signalAll(pids: readonly number[], signal: NodeJS.Signals): void {
  if (!canSuspend) return;
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch (error) {
      // The process has crashed, which the store's requests report.
      if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
    }
  }
}
