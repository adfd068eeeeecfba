/** Refusals and failures as results. src/errors.ts explains the codes. */

export function failed(
  code: string,
  message: string,
  more: { readonly applied?: Failed["applied"]; readonly retryAfterMs?: number } = {},
): Failed {
  const { applied = "no", retryAfterMs = 0 } = more;
  return { kind: "failed", code, message, applied, retryAfterMs };
}

/** An error on the wire: the code is API (src/errors.ts), the message is prose. */
export interface Failed {
  readonly kind: "failed";
  readonly code: string;
  readonly message: string;
  readonly applied: "no" | "maybe" | "yes";
  /** When to try again; 0 says nothing. */
  readonly retryAfterMs: number;
}
