/** Chooses the node for a request by ownership, liveness, data centre and recent latency. */
import type { NodeId } from "../core/base/ids.ts";
import type { Member } from "../core/ring/ring-state.ts";

export interface OwnersView {
  /** The partition's owners, in preference list order. */
  readonly owners: readonly NodeId[];
  /** For a write, the node that replied fastest to the preceding read; 0 for none. */
  readonly preferred: NodeId;
  isDown(node: NodeId): boolean;
  /** Whether the node is in the client's selected data centre. */
  isNear(node: NodeId): boolean;
  /** The estimated latency of a request to the node. */
  costOf(node: NodeId): number;
}

export interface OwnersInOrder {
  readonly live: readonly NodeId[];
  /** Owners reported as down. They are still tried last, because the report may be wrong. */
  readonly down: readonly NodeId[];
}

/**
 * Ranks local owners before remote ones. In each group the preferred owner comes first, then the
 * others by cost. Ties keep the preference list order.
 */
export function inOrder(view: OwnersView): OwnersInOrder {
  const { owners, preferred, isDown, isNear, costOf } = view;
  const live: NodeId[] = [];
  const down: NodeId[] = [];
  const costs: number[] = [];
  for (const owner of owners) {
    if (isDown(owner)) {
      down.push(owner);
      continue;
    }
    const distance = isNear(owner) ? 0 : farCost;
    const cost = distance + (owner === preferred ? -1 : costOf(owner));
    let at = live.length;
    // Insertion sort is cheaper than `sort` for a few, mostly ordered owners.
    while (at > 0 && (costs[at - 1] ?? 0) > cost) at -= 1;
    live.splice(at, 0, owner);
    costs.splice(at, 0, cost);
  }
  return { live, down };
}

/** Exceeds any real cost, so remote owners always rank last. */
const farCost = 1e12;

interface Avoidable {
  readonly avoidUntil: number;
}

export interface Tried {
  has(candidate: Avoidable): boolean;
}

/** The connections that a call has used. For so few items, an array is cheaper than a Set. */
export class TriedFew implements Tried {
  readonly #tried: Avoidable[] = [];

  has(candidate: Avoidable): boolean {
    return this.#tried.includes(candidate);
  }

  add(candidate: Avoidable): void {
    this.#tried.push(candidate);
  }
}

/** Prefers untried candidates, then those that are not being avoided, then list order. */
export function pickOf<T extends Avoidable>(
  candidates: Iterable<T>,
  { tried, now }: { readonly tried: Tried; readonly now: number },
): T | undefined {
  let avoided: T | undefined;
  let again: T | undefined;
  for (const candidate of candidates) {
    if (tried.has(candidate)) again = better(again, candidate, now);
    else if (candidate.avoidUntil <= now) return candidate;
    else avoided ??= candidate;
  }
  return avoided ?? again;
}

/**
 * Like `pickCandidate`, but picks a down node only after all others were tried. A slow node is more
 * likely to reply than a down node.
 */
export function pickUpFirst<T extends Avoidable>(
  up: readonly T[],
  down: readonly T[],
  view: { readonly tried: Tried; readonly now: number },
): T | undefined {
  const first = pickOf(up, view);
  return first === undefined || view.tried.has(first) ? pickOf([...up, ...down], view) : first;
}

function better<T extends Avoidable>(known: T | undefined, other: T, now: number): T {
  return known === undefined || (known.avoidUntil > now && other.avoidUntil <= now) ? other : known;
}

/** Returns the nodes that a majority reports as down. An isolated node reports all its peers. */
export function downIn(views: readonly (readonly NodeId[])[]): ReadonlySet<NodeId> {
  const votes = new Map<NodeId, number>();
  for (const view of views) for (const node of view) votes.set(node, (votes.get(node) ?? 0) + 1);
  return new Set([...votes].filter(([, count]) => 2 * count > views.length).map(([node]) => node));
}

/**
 * The client switches to a data centre only if it is twice as fast and saves at least this much.
 */
const marginMs = 2;

export class Nearness {
  readonly #wanted: string | undefined;
  #dc: string | undefined;
  #far: ReadonlySet<NodeId> = new Set();

  constructor(wanted: string | undefined) {
    this.#wanted = wanted;
  }

  isNear(node: NodeId): boolean {
    return !this.#far.has(node);
  }

  isNamedIn(members: readonly Member[]): boolean {
    return members.some(({ dc }) => dc === this.#wanted);
  }

  /**
   * `roundTripOf` returns a member's minimum round-trip time, or undefined if it is unreachable.
   */
  judge(members: readonly Member[], distanceOf: (member: Member) => number | undefined): void {
    const distances = new Map<string, number>();
    for (const member of members) {
      const distance = distanceOf(member);
      const known = distances.get(member.dc) ?? Number.POSITIVE_INFINITY;
      if (distance !== undefined) distances.set(member.dc, Math.min(known, distance));
    }
    this.#dc = nearestOf(distances, { wanted: this.#wanted, present: this.#dc });
    const far = members.filter(({ dc }) => this.#dc !== undefined && dc !== this.#dc);
    this.#far = new Set(far.map(({ id }) => id));
  }
}

export function nearestOf(
  distances: ReadonlyMap<string, number>,
  {
    wanted,
    present,
  }: { readonly wanted: string | undefined; readonly present: string | undefined },
): string | undefined {
  if (wanted !== undefined && distances.has(wanted)) return wanted;
  const [nearest] = [...distances].sort(([, a], [, b]) => a - b);
  if (nearest === undefined) return present;
  const here = distances.get(present ?? "");
  const isStaying = here !== undefined && nearest[1] > Math.min(here / 2, here - marginMs);
  return isStaying ? present : nearest[0];
}
