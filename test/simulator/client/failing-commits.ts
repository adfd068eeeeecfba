/** A simulated client outlives the node in its thread. The commits of a crashed node never end by themselves. */
import { type Failed, failed } from "../../../src/model/base/failure.ts";
import type { Commit, LocalCalls } from "../../../src/protocol/local-calls.ts";

/** Returns calls whose pending commits fail when the function that `onExit` receives is called. */
export function failingAtExit(
  executor: LocalCalls,
  onExit: (fail: () => void) => void,
): LocalCalls {
  const callbacks = new Set<(failure: Failed | undefined) => void>();
  const wrappers = new WeakMap<Commit, Commit>();
  const wrap = (commit: Commit | undefined): Commit | undefined =>
    commit &&
    wrappers.getOrInsertComputed(commit, () => ({
      onEnd(callback) {
        const end = (failure: Failed | undefined) => callbacks.delete(end) && callback(failure);
        callbacks.add(end);
        commit.onEnd(end);
      },
    }));
  const wrapped = <T extends { readonly commit: Commit | undefined }>(outcome: T | undefined) =>
    outcome && { ...outcome, commit: wrap(outcome.commit) };
  onExit(() => {
    for (const end of callbacks) end(failed("CLOSED", "the node has exited", { applied: "maybe" }));
  });
  return {
    get isActive() {
      return executor.isActive;
    },
    get pendingCommit() {
      return wrap(executor.pendingCommit);
    },
    serves: (bucket) => executor.serves(bucket),
    read: (key) => wrapped(executor.read(key)),
    update: (key, update) => wrapped(executor.update(key, update)),
    deleteKeys(keys, listedIn) {
      const deletes = executor.deleteKeys(keys, listedIn);
      return (
        deletes && { ...deletes, commits: new Set([...deletes.commits].map((one) => wrap(one)!)) }
      );
    },
    runOperations: (operations) => wrapped(executor.runOperations(operations)),
  };
}
