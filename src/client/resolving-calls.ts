/** Runs requests, and finds the outcome of a consistent write whose reply is uncertain or missing. */

import { type SentWrite, WriteSender } from "../calls/write-once.ts";
import { failed } from "../core/base/failure.ts";
import type { UpdateCommand } from "../core/commands.ts";
import type { RingState } from "../core/ring/ring-state.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import { abortedError, type CallRequest } from "./call.ts";
import type { CallDispatcher } from "./call-dispatcher.ts";
import type { NodeReply } from "./connection.ts";

export interface ResolvingCallsDeps {
  readonly calls: Pick<CallDispatcher, "run">;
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
    const { deadline, signal } = request;
    if (!isClusterError(error) || error.applied !== "maybe" || signal?.aborted) {
      this.#sender.end(write);
      throw error;
    }
    const outcome = await write.resolve(
      (command) => this.#ask(request, command),
      () => deadline.remainingMs(),
    );
    this.#sender.end(write);
    if (outcome === "unknown") throw signal?.aborted ? abortedError(signal, "maybe") : error;
    if (outcome === "cancelled") {
      if (cancellationCount + 1 < cancellationsMax) return this.run(request, cancellationCount + 1);
      const message = `the write was cancelled ${cancellationsMax} times; check the nodes' health`;
      throw new ClusterError("QUORUM_UNAVAILABLE", message, { cause: error });
    }
    const { result } = outcome;
    if (result.kind !== "failed") return outcome;
    throw new ClusterError(result.code, result.message, { applied: result.applied });
  }

  async #ask(request: CallRequest, command: UpdateCommand): Promise<NodeReply> {
    const { position, bucket, lane, deadline, signal } = request;
    const scope = { position, bucket, lane, deadline, signal };
    try {
      return await this.#deps.calls.run({
        command,
        signedContext: undefined,
        preferred: 0,
        ...scope,
      });
    } catch (error) {
      const result = isClusterError(error)
        ? failed(error.code, error.message, { applied: error.applied })
        : failed("INTERNAL", String(error));
      return { result, signedContext: undefined };
    }
  }
}
