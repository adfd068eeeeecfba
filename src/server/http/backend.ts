/** Runs the commands of HTTP requests through the request layer that WebSocket clients also use. */
import type { Failed } from "../../core/base/failure.ts";
import type { Command, Result } from "../../core/commands.ts";
import type { RingState } from "../../core/ring/ring-state.ts";
import { ClusterError, isClusterCode } from "../../errors.ts";
import type { Caller } from "../auth/authorization.ts";
import type { ContextKeys } from "../auth/context-keys.ts";
import type { Clients } from "../connections/clients.ts";

/** The parts of a running node that the API needs. */
export interface Backend {
  readonly clients: Pick<Clients, "abandonedSendTime" | "authorize" | "execute">;
  readonly contextKeys: Pick<ContextKeys, "activeKeys">;
  ring(): RingState;
}

interface SuccessKinds {
  get: "found";
  put: "stored";
  scan: "page";
  admin: "answer";
}

type SuccessOf<C extends Command> = Extract<Result, { kind: SuccessKinds[C["kind"]] }>;

/** A command's result and its signed causal context. */
export interface Executed<C extends Command> {
  readonly result: SuccessOf<C>;
  readonly context: Uint8Array | undefined;
}

/** Rejects with a ClusterError if the command fails. */
export function execute<C extends Command>(
  { clients }: Backend,
  caller: Caller,
  command: C,
  context?: Uint8Array,
): Promise<Executed<C>> {
  return new Promise((resolve, reject) => {
    clients.execute(caller, command, context, ({ result, token }) => {
      if (result.kind === "failed") reject(toError(result));
      else resolve({ result: result as SuccessOf<C>, context: token });
    });
  });
}

export function toError({ code, message, applied }: Failed): ClusterError {
  return new ClusterError(isClusterCode(code) ? code : "INTERNAL", message, { applied });
}
