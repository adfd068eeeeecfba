/** Maps a failure's retry action to the wire, which has only a code and a delay. */

import type { ClusterCode } from "../base/error-codes.ts";
import { defaultRetryAction, type Failed, type RetryAction } from "../base/failure.ts";

export type WireFailure = Omit<Failed, "code" | "retry"> & { readonly code: string };

/** Each of these pairs of a code and a delay stands for a retry action, not for a wait. */
const reservedDelays: readonly { retry: RetryAction; code: ClusterCode; delayMs: number }[] = [
  { retry: "repeat", code: "NOT_READY", delayMs: 1 },
  { retry: "reroute", code: "NOT_READY", delayMs: 2 },
  { retry: "free-space", code: "DISK_FULL", delayMs: 100 },
];

export function wireDelayMs({ retry, retryAfterMs }: Failed): number {
  return reservedDelays.find((reserved) => reserved.retry === retry)?.delayMs ?? retryAfterMs;
}

export function fromWireFailure(wire: WireFailure): Failed {
  // A newer release may send another code. Nodes pass it on, and the client reports INTERNAL.
  const code = wire.code as ClusterCode;
  const { retryAfterMs } = wire;
  const reserved = reservedDelays.find(
    (each) => each.code === code && each.delayMs === retryAfterMs,
  );
  if (reserved !== undefined) return { ...wire, code, retry: reserved.retry, retryAfterMs: 0 };
  const action = defaultRetryAction(code);
  return { ...wire, code, retry: action !== "none" && retryAfterMs > 0 ? "back-off" : action };
}
