/** Converts the core's results for a client: signs their contexts, and adapts them to older protocols. */

import { keyOf } from "../../core/base/key.ts";
import type { Result, ResultOf } from "../../core/commands.ts";
import { contextFor } from "../../core/consistent/register.ts";
import type { ContextPayload } from "../../core/protocol/signed-context.ts";
import { consistentBucketsOf } from "../../core/ring/consistent-buckets.ts";
import { supports } from "../../core/ring/features.ts";
import type { RingState } from "../../core/ring/ring-state.ts";
import { isConsistentContext } from "../../core/versions/ballots.ts";
import { contextOf, emptyContext } from "../../core/versions/versions.ts";
import type { ContextKeys } from "../auth/context-keys.ts";

interface Signer {
  readonly contextKeys: Pick<ContextKeys, "seal">;
  ring(): RingState;
}

/**
 * An older client's session requires each context to include those that it has seen. The context
 * of a consistent key holds only the newest version, so the session must not decode it.
 */
export function payloadForOlderClient(
  node: Signer,
  { context, fastest }: ContextPayload,
): ContextPayload {
  const isOpaque = isConsistentContext(context) && supports(node.ring(), "opaqueContexts");
  return { context, fastest, isOpaque };
}

export function withSignedStates(
  node: Signer,
  changes: ResultOf<"changes">,
  bucket: string,
): Result {
  const { keys, report } = changes;
  if (report === undefined) return changes;
  const states = report.states.map((state, index) => {
    if (state?.found === undefined) return state;
    const { digest, found, stamp } = state;
    const signedContext = node.contextKeys.seal(found, keyOf(bucket, keys[index]!));
    return { digest, found: { ...found, context: emptyContext }, stamp, signedContext };
  });
  return { ...changes, report: { ...report, states } };
}

/** Gives each entry the context that a get with the same versions would return. */
export function withContexts(node: Signer, page: ResultOf<"page">, bucket: string): Result {
  const consistency = consistentBucketsOf(node.ring()).get(bucket);
  const isConsistent = consistency !== undefined && !consistency.pending;
  const entries = page.entries.map(({ key, versions }) => {
    const context = isConsistent ? contextFor(versions.siblings.at(-1)) : contextOf(versions);
    return { key, versions, signedContext: node.contextKeys.seal({ context, fastest: 0 }, key) };
  });
  return { kind: "page", entries, next: page.next };
}

type ResultWithContext = Extract<Result, { context: unknown }>;

export function hasContext(result: Result): result is ResultWithContext {
  if (!("context" in result)) return false;
  return result.context.vector.length > 0 || result.context.dots.length > 0;
}

export function withoutContext(result: ResultWithContext): Result {
  const { kind, fastest, version, trace } = result;
  const context = emptyContext;
  if (kind === "stored") {
    const { acks, degraded, count } = result;
    return { kind, context, fastest, acks, degraded, version, count, trace };
  }
  const { values, degraded, written, expiries } = result;
  return { kind, values, context, fastest, degraded, written, expiries, version, trace };
}

/** An older client reports PRECONDITION_FAILED as INTERNAL. After CONFLICT, it reads the key again. */
export function withOlderCode(result: Result): Result {
  const isRefused = result.kind === "failed" && result.code === "PRECONDITION_FAILED";
  return isRefused ? { ...result, code: "CONFLICT" } : result;
}
