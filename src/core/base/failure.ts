/** Errors that are returned instead of thrown. src/errors.ts documents the error codes. */

export function failed(
  code: string,
  message: string,
  options: { readonly applied?: Failed["applied"]; readonly retryAfterMs?: number } = {},
): Failed {
  const { applied = "no", retryAfterMs = 0 } = options;
  return { kind: "failed", code, message, applied, retryAfterMs };
}

/**
 * The errors after which another attempt can succeed. `later` is a transient condition. `elsewhere`
 * depends on one node's health or on its view of the cluster.
 */
export const retryableCodes: ReadonlyMap<string, "later" | "elsewhere"> = new Map([
  ["OVERLOADED", "later"],
  ["NOT_READY", "later"],
  ["CLOSED", "later"],
  ["QUORUM_UNAVAILABLE", "elsewhere"],
  ["DISK_FULL", "elsewhere"],
  ["HINTS_FULL", "elsewhere"],
  ["CORRUPTION", "elsewhere"],
  ["IO", "elsewhere"],
  ["LOG_FAILED", "elsewhere"],
  ["INTERNAL", "elsewhere"],
]);

/** An error on the wire. The code is a stable API; the message may change. */
export interface Failed {
  readonly kind: "failed";
  readonly code: string;
  readonly message: string;
  /** Whether the operation took effect despite the error. */
  readonly applied: "no" | "maybe" | "yes";
  /** Suggested delay before a retry, or 0 for no suggestion. */
  readonly retryAfterMs: number;
  /** The position of the operation that made a transaction fail. */
  readonly index?: number | undefined;
}

/** Whether the node took the write for an abandoned one. It accepts a repeat on the same connection. */
export function isLateWriteRefusal({ code, retryAfterMs }: Failed): boolean {
  return code === "NOT_READY" && retryAfterMs > 0;
}
