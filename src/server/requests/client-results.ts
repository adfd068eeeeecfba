/** Converts the core's results for a client: replaces each causal context with a signed one. */

import { contextFor } from "../../core/consistent/register.ts";
import { valuesOf } from "../../core/requests/visible.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Key, keyOf } from "../../model/base/key.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import { isDecimal } from "../../model/updates/counter.ts";
import {
  baseOfOverwrite,
  type CountsRead,
  siblingsOfRead,
} from "../../model/updates/counter-base.ts";
import { readDigestOf } from "../../model/updates/read-digest.ts";
import { contextOf, emptyContext } from "../../model/versions/versions.ts";
import {
  type ContextPayload,
  type SignVersion,
  signContext,
} from "../../protocol/codec/signed-context.ts";
import type { CommandOf, Mutable, PutCommand, Result, ResultOf } from "../../protocol/commands.ts";
import type { ContextKeys } from "../auth/context-keys.ts";

interface Signer {
  readonly contextKeys: Pick<ContextKeys, "seal" | "activeKeys">;
  ring(): RingState;
}

/** What a context is made from. A write's result has no values. */
type Read = Pick<ResultOf<"found">, "context" | "fastest" | "counts"> &
  Partial<Pick<ResultOf<"found">, "values" | "written" | "expiries">>;

/** Keeps a context within the 4 KiB that proxies allow for a response's headers. */
const countsBytesMax = 2 << 10;

export function sealContext(node: Signer, read: Read, key: Key): Uint8Array {
  const { context, fastest, counts } = read;
  const counter = counts && counterPayloadOf(read, counts);
  return node.contextKeys.seal({ context, fastest, counter }, key);
}

function counterPayloadOf(read: Read, counts: CountsRead): ContextPayload["counter"] {
  if (counts.counts.length + (counts.base?.replaced.length ?? 0) <= countsBytesMax) return counts;
  const { values, written = [], expiries } = read;
  // No read has the empty digest, so the caller of a write must read the key first.
  return { readDigest: values ? readDigestOf({ values, written, expiries }) : "" };
}

/** Gives a put the base that follows from its context, so that no replica has to remember the read. */
export function applyCountsRead(
  put: Mutable<PutCommand>,
  counter: NonNullable<ContextPayload["counter"]>,
  now: Millis,
): void {
  const { value, olderSiblings } = put;
  if (olderSiblings?.length) return;
  if (!("readDigest" in counter)) {
    put.counterBase = baseOfOverwrite(value, siblingsOfRead(counter), now);
    put.hasExactBase = true;
  } else if (value === undefined || isDecimal(value)) put.readDigest = counter.readDigest;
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
    const signedContext = sealContext(node, found, keyOf(bucket, keys[index]!));
    return { digest, found: { ...found, context: emptyContext }, stamp, signedContext };
  });
  return { ...changes, report: { ...report, states } };
}

/** Gives each entry the context that a get with the same versions would return. */
function withContexts(node: Signer, page: ResultOf<"page">, bucket: string): ResultOf<"page"> {
  const consistency = consistentBucketsOf(node.ring()).get(bucket);
  const isConsistent = consistency !== undefined && !consistency.pending;
  const entries = page.entries.map(({ key, versions, number, counts }) => {
    const { siblings } = versions;
    const context = isConsistent ? contextFor(siblings.at(-1)) : contextOf(versions);
    const read = { context, fastest: 0, counts, ...(counts && valuesOf(siblings)) };
    return { key, versions, number, signedContext: sealContext(node, read, key) };
  });
  return { kind: "page", entries, next: page.next, degraded: page.degraded, view: page.view };
}

/** Returns the page in the form that its command asks for. */
export function toClientPage(
  node: Signer,
  page: ResultOf<"page">,
  { bucket, countOnly, wantsContexts }: CommandOf<"scan" | "range">,
): ResultOf<"page"> {
  if (countOnly) return withCountOnly(page);
  return wantsContexts ? withContexts(node, page, bucket) : page;
}

export function withCountOnly(page: ResultOf<"page">): ResultOf<"page"> {
  const { entries, count = entries.length, next, degraded, view } = page;
  return { kind: "page", entries: [], count, next, degraded, view };
}

/** Signs as `withContexts` does in a consistent bucket. The function does not keep the node in memory. */
export function versionSignerOf(node: Signer): SignVersion {
  const { activeKeys } = node.contextKeys;
  const { clusterId } = node.ring();
  return (key, dot, fastest) =>
    signContext({ context: contextFor({ dot }), fastest }, { clusterId, key }, activeKeys);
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
  const { values, degraded, written, expiries, number, ttlRecord, logId } = result;
  return {
    kind,
    values,
    context,
    fastest,
    degraded,
    written,
    expiries,
    number,
    version,
    ttlRecord,
    logId,
    trace,
  };
}
