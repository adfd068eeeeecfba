/**
 * Writes from nodes that own no copy: coordinated here, whatever this node owns, never passed on.
 * The one who sent it tells a client how it went, so nothing may be done later that it was told
 * will not be.
 */
import { failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { Failed, ReplicaMessage } from "../messages.ts";
import type { Answer, FlightParts } from "./pending-request.ts";
import type { DataCommand } from "./validate.ts";

type Begin = (now: Millis, command: DataCommand, answer: Answer) => void;
type ForwardMessage = ReplicaMessage & { readonly kind: "forward" };

/** Refusals that are remembered: as many as a busy node gives in some seconds. */
const refusalsKept = 4_096;

export class Forwarded {
  readonly #parts: Pick<FlightParts, "out" | "started" | "startedOf">;
  readonly #begin: Begin;
  /** A second copy of a refused write may come when it could be done, but nobody expects that. */
  readonly #refused = new Map<string, Failed>();

  constructor(parts: Pick<FlightParts, "out" | "started" | "startedOf">, begin: Begin) {
    this.#parts = parts;
    this.#begin = begin;
  }

  receive(now: Millis, from: NodeId, message: ForwardMessage): void {
    const { request, started, receiver, command } = message;
    const present = this.#parts.startedOf(from);
    // What an earlier process of that node sent may be late by more than a key remembers operations
    // for, and nobody waits for it.
    if (present !== undefined && started < present) return;
    const name = `${from} ${started} ${request}`;
    const answer: Answer = (result) => {
      if (result.kind === "failed" && result.applied === "no") this.#remember(name, result);
      this.#parts.out.send(from, { kind: "forward-reply", request, result });
    };
    const refusal =
      this.#refused.get(name) ??
      (receiver === this.#parts.started ? refusalOf(command, present) : meantForAnother(receiver));
    if (refusal !== undefined) answer(refusal);
    else if (command.kind !== "admin") this.#begin(now, command, answer);
  }

  #remember(name: string, refusal: Failed): void {
    this.#refused.set(name, refusal);
    if (this.#refused.size <= refusalsKept) return;
    const [oldest = ""] = this.#refused.keys();
    this.#refused.delete(oldest);
  }
}

/** What the process before refused is forgotten with it; what it did may not be. */
function meantForAnother(receiver: Millis): Failed {
  const why = "this node has started since it was last heard of";
  return failed("NOT_READY", why, { applied: receiver === 0 ? "no" : "maybe" });
}

function refusalOf(
  command: ForwardMessage["command"],
  present: Millis | undefined,
): Failed | undefined {
  if (command.kind === "admin") {
    return failed("INVALID_ARGUMENT", "an operator's command is not forwarded");
  }
  // Whether its sender still runs cannot be said: another owner will know.
  if (present !== undefined) return undefined;
  return failed("NOT_READY", "this node has just started, and has yet to hear of the others");
}
