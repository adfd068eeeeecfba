/**
 * Counts client commands, peer messages and core notices by kind since startup. An increment costs
 * about 10 ns, so the counters are always on and show any cluster's messages per request.
 */

type CountsByKind = Map<string, number>;

export class NodeCounters {
  readonly #requests: CountsByKind = new Map();
  readonly #sent: CountsByKind = new Map();
  readonly #notices: CountsByKind = new Map();

  /** Includes admin commands. */
  countRequest(kind: string): void {
    increment(this.#requests, kind);
  }

  /** Excludes messages that the node sends to itself. */
  countSent(kind: string): void {
    increment(this.#sent, kind);
  }

  countNotice(kind: string): void {
    increment(this.#notices, kind);
  }

  snapshot() {
    return {
      requests: Object.fromEntries(this.#requests),
      sent: Object.fromEntries(this.#sent),
      notices: Object.fromEntries(this.#notices),
    };
  }
}

/** Kinds come from closed unions, so the map stays small. */
function increment(counts: CountsByKind, kind: string): void {
  counts.set(kind, (counts.get(kind) ?? 0) + 1);
}
