/** The signature of admin command handlers, and their JSON input and output. */
import type { Millis } from "../base/ids.ts";
import type { Result, ResultCallback } from "../commands.ts";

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
