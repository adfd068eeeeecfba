/**
 * Tracks the transactions that a node may still be running after their calls have failed. Such a
 * transaction locks its keys one after another, so it could undo a write that the client sends now.
 */
import { toMapKey } from "../core/base/key.ts";
import { type Command, isResolve, isWrite } from "../core/commands.ts";
import type { Call } from "./call.ts";

export class AbandonedTransactions {
  readonly #calls = new Set<Call>();
  /** For each key, the number of those transactions that write it. */
  readonly #counts = new Map<string, number>();

  has(call: Call): boolean {
    return this.#calls.has(call);
  }

  /** Returns false, and does nothing, unless the call is a transaction that writes and awaits a reply. */
  add(call: Call): boolean {
    const { command } = call.request;
    if (this.has(call)) return true;
    if (call.attempts.length === 0 || !this.holdKeys(command)) return false;
    this.#calls.add(call);
    return true;
  }

  /** Returns true if that has freed a key. */
  delete(call: Call): boolean {
    if (this.#calls.size === 0 || !this.#calls.delete(call)) return false;
    return this.releaseKeys(call.request.command);
  }

  /** Returns false, and does nothing, unless the command is a transaction that writes. */
  holdKeys(command: Command): boolean {
    const names = command.kind === "atomic" ? namesWrittenBy(command) : [];
    for (const name of names) this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1);
    return names.length > 0;
  }

  /** Returns true if that has freed a key. */
  releaseKeys(command: Command): boolean {
    const { size } = this.#counts;
    for (const name of namesWrittenBy(command)) {
      const count = this.#counts.get(name)! - 1;
      if (count === 0) this.#counts.delete(name);
      else this.#counts.set(name, count);
    }
    return this.#counts.size < size;
  }

  mayUndo({ request: { command } }: Call): boolean {
    return this.#counts.size > 0 && namesWrittenBy(command).some((name) => this.#counts.has(name));
  }
}

function namesWrittenBy(command: Command): string[] {
  if (isResolve(command)) return [];
  if (command.kind !== "atomic") return isWrite(command) ? [toMapKey(command.key)] : [];
  return command.operations.flatMap(({ key, update }) => (update ? toMapKey(key) : []));
}
