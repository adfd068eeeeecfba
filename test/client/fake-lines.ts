/** Fake connections, sample commands and timer helpers for tests of `CallDispatcher`. */
import { vi } from "vitest";
import type { CallRequest, NodeConnection } from "../../src/client/call.ts";
import { CallDispatcher } from "../../src/client/calls.ts";
import type { NodeReply, ReplyListener } from "../../src/client/connection.ts";
import { pickCandidate } from "../../src/client/routing.ts";
import { keyOf } from "../../src/core/base/key.ts";
import type { Command } from "../../src/core/commands.ts";
import type { ClusterError } from "../../src/errors.ts";

const key = keyOf("", new Uint8Array([1]));
export const noToken = { token: undefined };

export class FakeLine implements NodeConnection {
  latencyMs = 1;
  lastReceivedAt = 0;
  avoidUntil = 0;
  readonly sent: { readonly command: Command; readonly waiter: ReplyListener }[] = [];
  readonly forgotten: number[] = [];
  isUsable = true;

  send(command: Command, _token: Uint8Array | undefined, waiter: ReplyListener): number {
    return this.sent.push({ command, waiter });
  }

  cancel(request: number): void {
    this.forgotten.push(request);
  }

  recordLatency(): void {}

  adjustWindow(_now: number, _ms: number, _timeoutMs: number): void {}

  /** Simulates receiving any message from the node. */
  speak(): void {
    this.lastReceivedAt = performance.now();
  }

  answer(result: NodeReply["result"], at = this.sent.length - 1): void {
    this.speak();
    this.sent[at]?.waiter.onReply({ result, ...noToken });
  }

  lose(): void {
    this.isUsable = false;
    for (const { waiter } of this.sent) waiter.onDisconnect("connection lost");
  }
}

export function world(count: number, more: { callsMax?: number; hedge?: boolean } = {}) {
  const lines = Array.from({ length: count }, () => new FakeLine());
  const calls = new CallDispatcher({
    connections: {
      choose: (_request, tried) => {
        const usable = lines.filter(({ isUsable }) => isUsable);
        return pickCandidate(usable, { tried, now: performance.now() });
      },
      describeFailures: () => {
        if (lines.some(({ isUsable }) => isUsable)) return undefined;
        return { code: "NO_ENDPOINT", reason: "a:1 (refused), b:2 (refused)", isPermanent: false };
      },
    },
    callsMax: more.callsMax ?? 100,
    hedge: more.hedge ?? true,
  });
  return { lines: lines as [FakeLine, FakeLine, FakeLine], calls };
}

export const getting = {
  kind: "get",
  key,
  r: undefined,
  strict: false,
  deadlineMs: 0,
  trace: false,
} as const;
export const putting: Command = {
  kind: "put",
  key,
  context: undefined,
  value: new Uint8Array(1),
  ttlMs: 0,
  operation: { at: 5, nonce: 6, retried: false },
  w: undefined,
  strict: false,
  deadlineMs: 0,
  trace: false,
};
export const scanning: Command = {
  kind: "scan",
  partition: 0,
  bucket: "",
  prefix: new Uint8Array(0),
  after: undefined,
  limit: 10,
  deadlineMs: 0,
};
export const administering: Command = {
  kind: "admin",
  name: "repair",
  arguments: "{}",
  deadlineMs: 0,
};

export function asking(command: Command, more: Partial<CallRequest> = {}): CallRequest {
  return {
    command,
    position: key,
    token: undefined,
    preferred: 0,
    timeoutMs: 5000,
    signal: undefined,
    ...more,
  };
}

/** Returns an object that receives the call's result or error when the promise settles. */
export function watch(promise: Promise<NodeReply>): {
  result?: NodeReply["result"];
  error?: ClusterError;
} {
  const end: { result?: NodeReply["result"]; error?: ClusterError } = {};
  promise.then(
    ({ result }) => {
      end.result = result;
    },
    (error: ClusterError) => {
      end.error = error;
    },
  );
  return end;
}

export const turn = (): Promise<void> => Promise.resolve();

export async function pass(ms: number): Promise<void> {
  await vi.advanceTimersByTimeAsync(ms);
}
