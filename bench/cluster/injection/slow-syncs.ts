/**
 * Simulates a slow disk. A preloaded module delays each fdatasync by the milliseconds given in a
 * control file. Writes queued behind a delayed sync are lost on SIGKILL or a power cut.
 */
import { rmSync, writeFileSync } from "node:fs";

function preloadSource(file: string): string {
  return `
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
const { fdatasync, fdatasyncSync } = fs;
function delayMs() {
  try {
    return Number(fs.readFileSync(${JSON.stringify(file)}, "utf8"));
  } catch {
    return 0;
  }
}
fs.fdatasync = (descriptor, done) => {
  const ms = delayMs();
  if (ms > 0) setTimeout(fdatasync, ms, descriptor, done);
  else fdatasync(descriptor, done);
};
fs.fdatasyncSync = (descriptor) => {
  const ms = delayMs();
  // A short block makes the engine detect a slow disk and switch to asynchronous syncs.
  if (ms > 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Math.min(ms, 20));
  fdatasyncSync(descriptor);
};
syncBuiltinESMExports();
`;
}

export class SlowSyncs {
  readonly #file: string;

  constructor(file: string) {
    this.#file = file;
  }

  /** Node.js flags that preload the code that delays fdatasync. */
  get flags(): readonly string[] {
    return ["--import", `data:text/javascript,${encodeURIComponent(preloadSource(this.#file))}`];
  }

  setDelay(ms: number): void {
    writeFileSync(this.#file, String(ms));
  }

  clearDelay(): void {
    rmSync(this.#file, { force: true });
  }
}
