/** Kills child processes and removes temporary directories when a run exits or is interrupted. */
import { mkdtempSync, rmSync } from "node:fs";
import { constants } from "node:os";
import { join } from "node:path";
import { terminalStopSignals } from "../../src/process/child-processes.ts";

const handlers = new Set<() => void>();

/** Registers a cleanup handler. Returns a function that unregisters it. */
export function onExit(handler: () => void): () => void {
  handlers.add(handler);
  return () => void handlers.delete(handler);
}

/** Calls `use` with a new temporary directory, then removes the directory. */
export async function withTempDirectory<T>(
  parent: string,
  use: (directory: string) => Promise<T>,
): Promise<T> {
  const directory = mkdtempSync(join(parent, "everwrite-bench-"));
  const remove = (): void => rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  const unregister = onExit(remove);
  try {
    return await use(directory);
  } finally {
    remove();
    unregister();
  }
}

/** Runs its steps in reverse order when it is disposed. A failed step does not stop the others. */
export class Cleanup {
  readonly #steps: (() => unknown)[] = [];

  defer(step: () => unknown): void {
    this.#steps.unshift(step);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const step of this.#steps) await Promise.allSettled([step()]);
  }
}

/**
 * Installs process listeners that run the cleanup handlers on exit and on a stop signal.
 * Returns a function that removes the listeners.
 */
export function installExitCleanup(): () => void {
  const cleanUp = (): void => {
    // Run the handlers in reverse order, so that a child is killed before its directory is removed.
    for (const handler of [...handlers].reverse()) handler();
  };
  const exitOnSignal = (signal: NodeJS.Signals): void => {
    process.exit(128 + constants.signals[signal]);
  };
  const signals: NodeJS.Signals[] = ["SIGINT", ...terminalStopSignals];
  process.on("exit", cleanUp);
  for (const signal of signals) process.on(signal, exitOnSignal);
  return () => {
    process.off("exit", cleanUp);
    for (const signal of signals) process.off(signal, exitOnSignal);
  };
}
