/** Kills the process if a decoder hangs. Runs in a thread, because a busy loop blocks timers. */
import { Worker } from "node:worker_threads";

export interface Watchdog {
  /** Records the index of the input that is about to run. */
  touch(input: number): void;
  close(): Promise<void>;
}

const hangTimeoutMs = 60_000;

/** The worker's code. It shares only the input index with the fuzzing thread. */
const source = `
const { workerData } = require("node:worker_threads");
const { writeSync } = require("node:fs");
const { shared, command, hangTimeoutMs } = workerData;
const state = new Int32Array(shared);
let last = -1;
let since = Date.now();
setInterval(() => {
  const input = Atomics.load(state, 0);
  if (input !== last) {
    last = input;
    since = Date.now();
  } else if (Date.now() - since > hangTimeoutMs) {
    writeSync(2, command + " --input " + input + ": the decoder hangs\\n");
    process.kill(process.pid, "SIGKILL");
  }
}, 1000);
`;

/**
 * Starts the watchdog. If a decoder hangs, the watchdog prints `command` and the index of the
 * input, so that the hang can be reproduced.
 */
export function startWatchdog(command: string): Watchdog {
  const shared = new SharedArrayBuffer(4);
  const state = new Int32Array(shared);
  const worker = new Worker(source, { eval: true, workerData: { shared, command, hangTimeoutMs } });
  worker.unref();
  return {
    touch: (input) => {
      state[0] = input;
    },
    close: async () => {
      await worker.terminate();
    },
  };
}
