/**
 * Collects a connection's single-key requests into `request-batch` messages. Each entry keeps its
 * request number and gets its own result, so a slow key delays no other, and timeouts, retries and
 * hedging apply to each key.
 */
import { requestBatchBytesMax, requestsPerBatchMax } from "../core/base/limits.ts";
import type { KeyCommand } from "../core/commands.ts";
import type { ClientMessage, MessageOf } from "../core/messages.ts";
import { valueBytesIn } from "../core/updates/atomic.ts";

type Request = MessageOf<"request">;

export class RequestBatcher {
  readonly #emit: (message: ClientMessage) => void;
  #requests: Request[] = [];
  #bytes = 0;

  constructor(emit: (message: ClientMessage) => void) {
    this.#emit = emit;
  }

  /** The size of the keys, values and contexts that wait for `flush`. */
  get bufferedBytes(): number {
    return this.#bytes;
  }

  /** `command` is the request's command. A request above the byte limit is sent alone. */
  add(request: Request, command: KeyCommand): void {
    const bytes = payloadBytesOf(command) + (request.signedContext?.length ?? 0);
    if (this.#bytes + bytes > requestBatchBytesMax) this.flush();
    this.#requests.push(request);
    this.#bytes += bytes;
    if (this.#requests.length === requestsPerBatchMax) this.flush();
  }

  flush(): void {
    const requests = this.#requests;
    if (requests.length === 0) return;
    this.#requests = [];
    this.#bytes = 0;
    this.#emit(requests.length === 1 ? requests[0]! : { kind: "request-batch", requests });
  }
}

function payloadBytesOf(command: KeyCommand): number {
  let bytes = command.key.bytes.length;
  if (command.kind === "get") return bytes;
  if (command.kind === "atomic")
    return command.operations.reduce(
      (sum, { key }) => sum + key.bytes.length,
      valueBytesIn(command.operations),
    );
  if (command.kind === "update")
    return bytes + (command.update.kind === "set" ? command.update.value.length : 0);
  bytes += command.value?.length ?? 0;
  if (command.olderSiblings !== undefined)
    for (const { value } of command.olderSiblings) bytes += value.length;
  return bytes;
}
