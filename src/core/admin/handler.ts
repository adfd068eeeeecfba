/** The signature of admin command handlers, and their JSON input and output. */
import { type Failed, failed } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import type { Result, ResultCallback } from "../commands.ts";
import { clusterProtocolOf, type RingState } from "../ring/ring-state.ts";

export type AdminArguments = Readonly<Record<string, unknown>>;

export interface AdminRequest {
  readonly now: Millis;
  readonly deadlineMs: Millis;
  readonly args: AdminArguments;
  /** Sends the command's result to the client. */
  readonly answer: ResultCallback;
}

export type AdminHandler = (request: AdminRequest) => void;

export function json(value: unknown): Result {
  return { kind: "answer", json: JSON.stringify(value) };
}

export function tryParseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Returns a failure while the cluster may still have members that run release 0.1.0. */
export function requireProtocol2(state: RingState): Failed | undefined {
  if (clusterProtocolOf(state) >= 2) return undefined;
  return failed("PROTOCOL_UNSUPPORTED", "this command needs protocol 2; upgrade every node first");
}
