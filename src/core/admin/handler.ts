/** The signature of admin command handlers, and their JSON input and output. */
import type { Failed } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import type { Command, Result } from "../commands.ts";

export type AdminCommand = Command & { readonly kind: "admin" };
export type AdminArguments = Readonly<Record<string, unknown>>;

export interface AdminRequest<Reply> {
  readonly now: Millis;
  readonly deadlineMs: Millis;
  readonly args: AdminArguments;
  readonly answer: (reply: Reply | Failed) => void;
}

/** Encodes a reply as JSON, unless it is already a `Result`. No JSON reply has a `kind` field. */
export function toResult(reply: object): Result {
  return "kind" in reply ? (reply as Result) : { kind: "answer", json: JSON.stringify(reply) };
}

export function tryParseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

export function isObject(value: unknown): value is AdminArguments {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
