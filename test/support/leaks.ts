/**
 * Tracks the engines, clients and child processes that a test file opens, so that setup.ts can fail
 * the file if one is left open. A node is tracked by its engine, which it closes when it shuts down.
 *
 * Campaigns load this module without Vitest, so it must not import Vitest.
 */
import type { ChildProcess } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import type { CloseOptions } from "../../native-free-engine/api.ts";
import type { EngineComponents } from "../../native-free-engine/components.ts";
import type { LsmEngine } from "../../native-free-engine/engine.ts";
import { scaled } from "./timeouts.mjs";

interface Closable {
  close(): Promise<void>;
}

/** Each resource maps to an error that has the stack of the call that opened it. */
const engines = new Map<object, Error>();
const clients = new Map<Closable, Error>();
const children = new Map<ChildProcess, Error>();

subscribe("child_process", (message) => {
  const { process: child } = message as { process: ChildProcess };
  children.set(child, leakError("a child process is still running"));
});

/** Returns a subclass that tracks its instances. vitest.config.ts substitutes it for `Engine`. */
export function trackEngines(Engine: typeof LsmEngine): typeof LsmEngine {
  return class LsmEngine extends Engine {
    constructor(components: EngineComponents) {
      super(components);
      engines.set(this, leakError(`the engine or node in ${components.directory} is still open`));
    }

    override close(options?: CloseOptions): Promise<void> {
      engines.delete(this);
      return super.close(options);
    }
  };
}

/** Returns a subclass that tracks its instances, as a substitute for `ClusterClient`. */
export function trackClients(Client: new (...args: unknown[]) => Closable): typeof Client {
  return class ClusterClient extends Client {
    constructor(...args: unknown[]) {
      super(...args);
      clients.set(this, leakError("a client is still open"));
    }

    override close(): Promise<void> {
      clients.delete(this);
      return super.close();
    }
  };
}

/**
 * Declares that a test crashes `engine` and will not close it. The engine must use a test clock, so
 * that it leaves no timer running.
 */
export function abandon<T extends object>(engine: T): T {
  engines.delete(engine);
  return engine;
}

/**
 * Throws one error for each place that leaked since the last check. Closes leaked clients, which
 * would keep reconnecting during later files, and kills leaked processes.
 */
export async function checkLeaks(): Promise<void> {
  const leaks = [...engines.values(), ...clients.values()];
  for (const client of clients.keys()) await client.close();
  for (const [child, error] of children) {
    if (await hasExited(child)) continue;
    leaks.push(error);
    child.kill("SIGKILL");
  }
  engines.clear();
  children.clear();
  const distinct = new Map(leaks.map((error) => [error.stack, error]));
  if (distinct.size > 0) throw new AggregateError(distinct.values());
}

/** Allows time for a process that is already exiting, and more if the test has signalled it. */
async function hasExited(child: ChildProcess): Promise<boolean> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return true;
  const signal = AbortSignal.timeout(scaled(child.killed ? 10_000 : 1_000));
  return once(child, "exit", { signal }).then(Boolean, () => false);
}

function leakError(problem: string): Error {
  // The default of 10 frames would end before the test's own code.
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 40;
  const error = new Error(`leak: ${problem}; the stack shows where it was opened`);
  Error.stackTraceLimit = stackTraceLimit;
  return error;
}
