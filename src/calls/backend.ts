/**
 * What the calls in this folder need from the interface that runs them. The client implements it with
 * its dispatcher (client/client-deps.ts), and a listener with the node's request service
 * (server/requests/caller-requests.ts).
 */

import { ClusterError } from "../errors.ts";
import type { Millis } from "../model/base/ids.ts";
import type { RingState } from "../model/ring/ring-state.ts";
import type { Command, Result } from "../protocol/commands.ts";

/** A backend serves one call, and applies that call's credentials, timeout and cancellation. */
export interface CallBackend {
  /** Runs one command. Rejects with a ClusterError if the command fails. */
  send(command: Command): Promise<NodeReply>;
  /** Undefined until a client has received a ring. */
  ring(): RingState | undefined;
  /** The time that the call's next command may take. */
  remainingMs(): Millis;
  /** Set if the call can be cancelled. Sends the commands that clean up after it. */
  readonly uncancelled?: Pick<CallBackend, "send"> | undefined;
}

export interface NodeReply {
  readonly result: Result;
  /** The signed causal context of the result. */
  readonly signedContext: Uint8Array | undefined;
}

export function unexpectedReplyError(result: Result): ClusterError {
  return new ClusterError("INTERNAL", `the node sent an unexpected ${result.kind} reply`);
}
