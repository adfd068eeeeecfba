/** Runs requests, and finds the outcome of a consistent write whose reply is uncertain or missing. */

import { type SentWrite, WriteSender } from "../calls/write-once.ts";
import type { RingState } from "../core/ring/ring-state.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import { abortedError, type CallRequest } from "./call.ts";
import type { CallDispatcher } from "./call-dispatcher.ts";
import type { NodeReply } from "./connection.ts";
import { resolveWrite } from "./resolve-write.ts";

export interface ResolvingCallsDeps {
  readonly calls: Pick<CallDispatcher, "run" | "resolveAbandoned">;
  ring(): RingState | undefined;
  /** A node in this thread cannot fail without its caller, and assigns the write IDs itself. */
  hasNodeInThread(): boolean;
}

/** The default timeout restarts, as while a new holder opens the directory. Receipts allow for this many. */
const defaultTimeoutsMax = 3;
/** Bounds the repeats of a write that a node keeps failing while the default timeout restarts. */
const cancellationsMax = 12;

export class ResolvingCalls {
  readonly #deps: ResolvingCallsDeps;
  readonly #sender = new WriteSender();

  constructor(deps: ResolvingCallsDeps) {
    this.#deps = deps;
  }

  run(request: CallRequest, cancellationCount = 0): Promise<NodeReply> {
    const { calls, ring, hasNodeInThread } = this.#deps;
    const { command, deadline } = request;
    const timeoutMs = deadline.timeoutMs * (deadline.isHard ? 1 : defaultTimeoutsMax);
    const write =
      command.kind === "get" || hasNodeInThread()
        ? undefined
        : this.#sender.begin(command, timeoutMs, ring());
    if (write === undefined) return calls.run(request);
    return calls.run(request, write).then(
      (reply) => {
        this.#sender.end(write);
        return reply;
      },
      (error: unknown) => this.#onError(request, write, error, cancellationCount),
    );
  }

  async #onError(
    request: CallRequest,
    write: SentWrite,
    error: unknown,
    cancellationCount: number,
  ): Promise<NodeReply> {
    const { calls } = this.#deps;
    const { signal } = request;
    if (!isClusterError(error) || error.applied !== "maybe" || signal?.aborted) {
      this.#sender.end(write);
      throw error;
    }
    const outcome = await resolveWrite(calls, request, write);
    this.#sender.end(write);
    if (outcome === "unknown") {
      if (!signal?.aborted) throw error;
      calls.resolveAbandoned(request, write);
      throw abortedError(signal, "maybe");
    }
    if (outcome === "cancelled") {
      if (cancellationCount + 1 < cancellationsMax) return this.run(request, cancellationCount + 1);
      const message = `the write was cancelled ${cancellationsMax} times; check the nodes' health`;
      throw new ClusterError("QUORUM_UNAVAILABLE", message, { cause: error });
    }
    const { result } = outcome;
    if (result.kind !== "failed") return outcome;
    throw new ClusterError(result.code, result.message, { applied: result.applied });
  }
}
