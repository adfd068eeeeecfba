/** The CPU time of each kind of work, in units of storing one key. The ratios are estimates. */

import type { Execution } from "../../../src/core/base/execution.ts";
import type { Event, StoreWork } from "../../../src/core/events.ts";
import { protocolVersionMax } from "../../../src/model/base/protocol-version.ts";
import { decodeFrame } from "../../../src/protocol/codec/codec.ts";
import { isReadOnly } from "../../../src/protocol/commands.ts";

export const cpuCosts = {
  event: 0.05,
  /** A key in a request, a message or an outcome. A request that is refused costs only this. */
  handledKey: 0.04,
  readKey: 0.2,
  storedKey: 1,
  /** Hints, repairs and transfers come in batches that are sized for a real machine. */
  mergedKey: 0.1,
  /** The synchronous part of a client's call. */
  call: 0.05,
} as const;

export function costOfEvent(event: Event): number {
  return cpuCosts.event + cpuCosts.handledKey * keyCountOf(event);
}

export function costOfStoreWork(work: StoreWork): number {
  if ("entries" in work) return work.entries.length * cpuCosts.mergedKey;
  return keyCountOf(work) * (work.kind === "read-batch" ? cpuCosts.readKey : cpuCosts.storedKey);
}

export function costOfExecution({ kind, tasks }: Execution): number {
  const { command } = tasks[0]!;
  const keyCount = kind === "group" ? tasks.length : keyCountOf(command);
  return keyCount * (isReadOnly(command) ? cpuCosts.readKey : cpuCosts.storedKey);
}

/** The cost for a client to send or receive the frame. */
export function costOfFrame(bytes: Uint8Array): number {
  const frame = decodeFrame(bytes, protocolVersionMax);
  const messages = frame.kind === "invalid" ? [] : frame.messages;
  const keys = messages.reduce((sum, message) => sum + Math.max(1, keyCountOf(message)), 0);
  return cpuCosts.event + cpuCosts.handledKey * keys;
}

/** Events, messages, commands, results and store operations use the same names for their lists. */
function keyCountOf(holder: object): number {
  const one = holder as Record<string, object | undefined>;
  const inner = one.message ?? one.command ?? one.outcome ?? one.result;
  if (typeof inner === "object") return keyCountOf(inner);
  const list =
    one.requests ??
    one.writes ??
    one.reads ??
    one.entries ??
    one.operations ??
    one.results ??
    one.replies ??
    one.stored;
  return Array.isArray(list) ? list.length : Number((one.key ?? one.entry) !== undefined);
}
