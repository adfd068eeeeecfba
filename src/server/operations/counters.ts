/**
 * Counts client commands, peer messages and core notices by kind since startup. An increment costs
 * about 10 ns, so the counters are always on and show any cluster's messages per request.
 */

type Tally = Map<string, number>;

export class Counts {
  readonly #requests: Tally = new Map();
  readonly #sent: Tally = new Map();
  readonly #notices: Tally = new Map();

  /** Includes admin commands. */
  request(kind: string): void {
    count(this.#requests, kind);
  }

  /** Excludes messages that the node sends to itself. */
  sent(kind: string): void {
    count(this.#sent, kind);
  }

  notice(kind: string): void {
    count(this.#notices, kind);
  }

  all() {
    return {
      requests: Object.fromEntries(this.#requests),
      sent: Object.fromEntries(this.#sent),
      notices: Object.fromEntries(this.#notices),
    };
  }
}

/** Kinds come from closed unions, so the map stays small. */
function count(tally: Tally, kind: string): void {
  tally.set(kind, (tally.get(kind) ?? 0) + 1);
}
