/**
 * Balances how often each node is the primary, the first owner in a preference list. The primary
 * serves most reads and coordinates most writes, and reordering a list moves no data. A node in t
 * lists of length k should be primary of t/k of them, rounded either way. This is a bounded
 * bipartite matching, which augmenting paths always solve.
 */
import type { NodeId } from "../base/ids.ts";

/** Reorders each row in place. */
export function evenFirstOwners(rows: NodeId[][]): void {
  const leads = new Leads(rows);
  for (const node of leads.nodes) leads.even(node, "away");
  for (const node of leads.nodes) leads.even(node, "here");
}

/** Whether the node must give up primaries (`away`) or gain them (`here`). */
type Direction = "away" | "here";

interface Bound {
  readonly most: number;
  readonly least: number;
}

class Leads {
  readonly #rows: NodeId[][];
  readonly #counts = new Map<NodeId, number>();
  readonly #bounds = new Map<NodeId, Bound>();

  constructor(rows: NodeId[][]) {
    this.#rows = rows;
    const shares = new Map<NodeId, number>();
    for (const row of rows) {
      for (const node of row) shares.set(node, (shares.get(node) ?? 0) + 1 / row.length);
      const [first] = row;
      if (first !== undefined) this.#counts.set(first, this.#count(first) + 1);
    }
    for (const [node, share] of shares) {
      const bound = { most: Math.ceil(share - 1e-6), least: Math.floor(share + 1e-6) };
      this.#bounds.set(node, bound);
    }
  }

  get nodes(): readonly NodeId[] {
    return [...this.#bounds.keys()].sort((a, b) => a - b);
  }

  /**
   * Brings the node's primary count within its bound, using direct swaps first. One pass finds them
   * all: other nodes only approach their own bounds, so a rejected swap cannot become valid.
   */
  even(node: NodeId, to: Direction): void {
    for (let index = 0; index < this.#rows.length && this.#isOff(node, to); index++) {
      const row = this.#rows[index] ?? [];
      const [first] = row;
      if ((first === node) !== (to === "away") || !row.includes(node)) continue;
      const other = to === "away" ? row.find((next) => this.#ends(next, to)) : first;
      if (other === undefined || !this.#ends(other, to)) continue;
      this.#lead(index, to === "away" ? other : node);
    }
    while (this.#isOff(node, to)) this.#pass(node, to);
  }

  #isOff(node: NodeId, to: Direction): boolean {
    const { most, least } = this.#bounds.get(node) ?? { most: 0, least: 0 };
    return to === "away" ? this.#count(node) > most : this.#count(node) < least;
  }

  /** Moves one primary role along a chain of nodes found by breadth-first search. */
  #pass(node: NodeId, to: Direction): void {
    const reachedBy = new Map<NodeId, readonly [row: number, from: NodeId] | undefined>();
    reachedBy.set(node, undefined);
    for (const at of reachedBy.keys()) {
      // An indexed loop is faster. Planning blocks the event loop and spends most of its time here.
      for (let index = 0; index < this.#rows.length; index++) {
        const row = this.#rows[index] ?? [];
        const first = row[0];
        if ((first === at) !== (to === "away") || !row.includes(at)) continue;
        for (const next of to === "away" ? row : [first ?? at]) {
          if (reachedBy.has(next)) continue;
          reachedBy.set(next, [index, at]);
          if (!this.#ends(next, to)) continue;
          this.#flip(next, reachedBy, to);
          return;
        }
      }
    }
    throw new Error("assertion failed: leads within the bounds always exist");
  }

  #ends(node: NodeId, to: Direction): boolean {
    const { most, least } = this.#bounds.get(node) ?? { most: 0, least: 0 };
    return to === "away" ? this.#count(node) < most : this.#count(node) > least;
  }

  #flip(
    end: NodeId,
    reachedBy: ReadonlyMap<NodeId, readonly [row: number, from: NodeId] | undefined>,
    to: Direction,
  ): void {
    let node = end;
    for (;;) {
      const step = reachedBy.get(node);
      if (step === undefined) return;
      const [index, from] = step;
      this.#lead(index, to === "away" ? node : from);
      node = from;
    }
  }

  #lead(index: number, leader: NodeId): void {
    const row = this.#rows[index] ?? [];
    const [former] = row;
    if (former !== undefined) this.#counts.set(former, this.#count(former) - 1);
    this.#counts.set(leader, this.#count(leader) + 1);
    this.#rows[index]?.splice(0, row.length, leader, ...row.filter((node) => node !== leader));
  }

  #count(node: NodeId): number {
    return this.#counts.get(node) ?? 0;
  }
}
