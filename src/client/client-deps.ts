/** The parts of a client that its calls use. */

import { asAdmitted } from "../../native-free-engine/base/call-memory.ts";
import type { CallBackend, NodeReply } from "../calls/backend.ts";
import type { RingState } from "../model/ring/ring-state.ts";
import type { NameRange } from "./convert/key-names.ts";
import type { CallRequest, CallScope } from "./dispatch/call.ts";
import type { ExecutorCalls } from "./executor/executor-calls.ts";
import type { CallLimits, CallQueue } from "./queue/call-queue.ts";
import { keylessLane, laneOf } from "./timing/lane.ts";

export interface CallRunner {
  run(request: CallRequest): Promise<NodeReply>;
}

/** A `clear`, `trimLog` or `deleteLog` that has not reached the end of its range. */
export interface PendingClear {
  /** The key under which it is queued. */
  readonly name: string;
  readonly range: NameRange;
  /** Its place in the call order. */
  readonly sequence: number;
  /** Returns the key for which a later append to a log with entries in the range waits, if any. */
  appendBlocker(headName: string): string | undefined;
  /** Must precede the queueing of each other call of a key. `overwrites` is false for a read or an append. */
  beforeCall(name: string, overwrites: boolean): void;
}

export interface ClientDeps {
  readonly queue: CallQueue;
  readonly calls: CallRunner;
  readonly clears: Set<PendingClear>;
  /** The client's timeout, whether it was given or is the default. */
  readonly timeoutMs: number;
  ring(): RingState | undefined;
  /** Set if the node can run in this thread. */
  readonly executor?: ExecutorCalls | undefined;
  /** True while the node runs in this thread. Its replies cannot be lost, so writes need no receipts. */
  readonly hasNodeInThread?: () => boolean;
}

/** The memory of a page or an admin command until its reply. */
const requestBytes = 6 << 10;

/** Runs a call of one request, which is not ordered with the calls of any key. */
export async function runRequest(
  { queue, calls }: ClientDeps,
  { command, position, bucket }: Pick<CallRequest, "command"> & Partial<CallRequest>,
  limits: CallLimits,
): Promise<NodeReply> {
  const lane = command.kind === "get" ? laneOf(false, bucket?.home !== undefined) : keylessLane;
  const run = ({ deadline, signal }: CallScope) =>
    calls.run({
      command,
      position,
      bucket,
      signedContext: undefined,
      preferred: 0,
      lane,
      deadline,
      signal,
    });
  return queue.run(
    { keys: undefined, access: "read", lane, bytes: requestBytes, limits, command },
    { run },
  );
}

/**
 * Sends each command as a call with its own timeout, to an owner of `position` if that is given. The listing
 * was admitted at its start, so the memory limit refuses none of its commands.
 */
export function listingBackend(
  deps: ClientDeps,
  { timeoutMs, signal }: CallLimits,
  position?: CallRequest["position"],
): CallBackend {
  return {
    send: (command) =>
      asAdmitted(() => runRequest(deps, { command, position }, { timeoutMs, signal })),
    ring: deps.ring,
    remainingMs: () => timeoutMs ?? deps.timeoutMs,
    uncancelled: signal && listingBackend(deps, { timeoutMs }, position),
  };
}
