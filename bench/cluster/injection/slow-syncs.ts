/**
 * Simulates a slow disk. A preloaded module delays each fdatasync by the milliseconds given in a
 * control file. Writes queued behind a delayed sync are lost on SIGKILL or a power cut.
 */
import { rmSync, writeFileSync } from "node:fs";

function preloadSource(file: string, blockingMsMax: number): string {
  return `
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
const { fdatasync, fdatasyncSync } = fs;
const file = ${JSON.stringify(file)};
function delayMs() {
  try {
    return fs.existsSync(file) ? Number(fs.readFileSync(file, "utf8")) : 0;
  } catch {
    return 0;
  }
}
// A delayed sync rereads the file every 50 ms, so that it completes when a stall ends.
function nextWaitMs(startedAt, limitMs) {
  return Math.min(50, startedAt + Math.min(delayMs(), limitMs) - performance.now());
}
fs.fdatasync = function delayed(descriptor, done, startedAt = performance.now()) {
  const ms = nextWaitMs(startedAt, Infinity);
  if (ms > 0) setTimeout(delayed, ms, descriptor, done, startedAt);
  else fdatasync(descriptor, done);
};
fs.fdatasyncSync = (descriptor) => {
  const startedAt = performance.now();
  for (let ms; (ms = nextWaitMs(startedAt, ${blockingMsMax})) > 0; )
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  fdatasyncSync(descriptor);
};
syncBuiltinESMExports();
`;
}

export class SlowSyncs {
  readonly #file: string;
  readonly #source: string;

  /** `blockingMsMax` limits the delay of a sync that blocks its thread. */
  constructor(file: string, { blockingMsMax = Number.POSITIVE_INFINITY } = {}) {
    this.#source = preloadSource(file, blockingMsMax);
    this.#file = file;
  }

  /** Node.js flags that preload the code that delays fdatasync. */
  get flags(): readonly string[] {
    return ["--import", `data:text/javascript,${encodeURIComponent(this.#source)}`];
  }

  /** A delay of `Infinity` stalls syncs until `clearDelay`. */
  setDelay(ms: number): void {
    writeFileSync(this.#file, String(ms));
  }

  clearDelay(): void {
    rmSync(this.#file, { force: true });
  }
}
