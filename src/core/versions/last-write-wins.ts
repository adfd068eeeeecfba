/**
 * Which of several writes is the last, where the last one wins. All that have to do with it go by
 * this order: clients that resolve, reads that hide what a later write had replaced before it
 * expired, and clean-up, which keeps the later one for as long as an older one lasts.
 */
import { compare } from "../../../native-free-engine/base/bytes.ts";
import type { Actor, Millis } from "../base/ids.ts";
import type { Sibling } from "./versions.ts";

export interface Write {
  /** By the clock of its coordinator. */
  readonly time: Millis;
  readonly actor: Actor;
  readonly value: Uint8Array;
}

export function isLater(a: Write, b: Write): boolean {
  if (a.time !== b.time) return a.time > b.time;
  if (a.actor !== b.actor) return a.actor > b.actor;
  return compare(a.value, b.value) > 0;
}

export function isLaterSibling(a: Sibling, b: Sibling): boolean {
  return isLater(writeOf(a), writeOf(b));
}

/** Sorted so that the last-write-wins winner comes last. */
export function oldestFirst(siblings: readonly Sibling[]): Sibling[] {
  return [...siblings].sort((a, b) => Number(isLaterSibling(a, b)) - Number(isLaterSibling(b, a)));
}

/**
 * From then on a sibling hides nothing: it has expired, and so have all that are older. 0 means
 * never. Whether the older are hidden is for the bucket to say, and may change; so it is kept in
 * any bucket, and what replicas hold does not depend on that.
 */
export function endOf(sibling: Sibling, siblings: readonly Sibling[]): Millis {
  let end = sibling.expiresAt;
  for (const other of siblings) {
    if (end === 0) break;
    if (other === sibling || !isLaterSibling(sibling, other)) continue;
    end = other.expiresAt === 0 ? 0 : Math.max(end, other.expiresAt);
  }
  return end;
}

function writeOf({ time, dot, value }: Sibling): Write {
  return { time, actor: dot.actor, value };
}
