/** Decides which keys of an answered command count as reads and writes for the `top` command. */

import { validateKey } from "../../core/requests/validate.ts";
import { keyOf } from "../../model/base/key.ts";
import { rowPrefixOf } from "../../model/base/rows.ts";
import type { KeyOperation } from "../../model/updates/atomic.ts";
import { type Command, isKeyCommand, isWrite, type Result } from "../../protocol/commands.ts";
import type { KeySampler } from "../metrics/key-sampler.ts";

/**
 * Omits Redis commands. The Redis listener records them one by one, before it combines them into
 * requests.
 */
export function sampleCommand(sampler: KeySampler, command: Command, result: Result): void {
  if (result.kind === "failed") {
    // A refused request that the caller sends again counts when a node serves it.
    const isRefused = result.code === "FORBIDDEN" || result.retry !== "none";
    if ((isRefused && result.applied === "no") || !hasValidKeys(command)) return;
  }
  // The node that received the first attempt has counted it.
  if (isWrite(command) && command.operation.retried) return;
  switch (command.kind) {
    case "get":
      // A duration of 0 only cancels a reservation.
      if (command.reservation?.durationMs !== 0)
        sampler.record(false, command.key.bucket, command.key.bytes);
      break;
    case "put":
      sampler.record(true, command.key.bucket, command.key.bytes);
      break;
    case "update":
      if (command.update.kind !== "redis" && command.update.kind !== "resolve")
        sampler.record(true, command.key.bucket, command.key.bytes);
      break;
    case "atomic":
      if (command.redis === undefined) sampleOperations(sampler, command.operations);
      break;
    case "range":
      if (command.keys !== undefined) {
        // The caller sends the keys again that did not fit in the page.
        for (const { key } of result.kind === "page" ? result.entries : [])
          sampler.record(false, key.bucket, key.bytes);
      } else if (rowPrefixOf(command.bucket, command.range) !== undefined)
        sampler.record(false, command.bucket, command.range.gte, true);
      break;
    default:
      command.kind satisfies "scan" | "changes" | "admin";
  }
}

export function sampleOperations(sampler: KeySampler, operations: readonly KeyOperation[]): void {
  // A check repeats a read that was counted already.
  for (const { key, update, condition } of operations)
    if (update !== undefined || condition === undefined)
      sampler.record(update !== undefined, key.bucket, key.bytes);
}

/** A failed command may have a key of any size, or a bucket name of any length. */
function hasValidKeys(command: Command): boolean {
  if (command.kind === "atomic") return command.operations.every(({ key }) => !validateKey(key));
  if (command.kind === "range") return !validateKey(keyOf(command.bucket, command.range.gte));
  return isKeyCommand(command) && !validateKey(command.key);
}
