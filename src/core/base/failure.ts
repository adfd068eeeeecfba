/** Errors that are returned instead of thrown. src/errors.ts documents the error codes. */

export function failed(
  code: string,
  message: string,
  options: { readonly applied?: Failed["applied"]; readonly retryAfterMs?: number } = {},
): Failed {
  const { applied = "no", retryAfterMs = 0 } = options;
  return { kind: "failed", code, message, applied, retryAfterMs };
}

/** An error on the wire. The code is a stable API; the message may change. */
export interface Failed {
  readonly kind: "failed";
  readonly code: string;
  readonly message: string;
  /** Whether the operation took effect despite the error. */
  readonly applied: "no" | "maybe" | "yes";
  /** Suggested delay before a retry, or 0 for no suggestion. */
  readonly retryAfterMs: number;
}
