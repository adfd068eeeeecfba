/**
 * What a node has done since it started, counted by kind: commands of clients, messages to other
 * nodes, and what the core took notice of. A count costs a look into a map, some 10 ns a message;
 * how much a request costs in messages can be told of any cluster for that.
 */

type Tally = Map<string, number>;

export class Counts {
  readonly #requests: Tally = new Map();
  readonly #sent: Tally = new Map();
  readonly #notices: Tally = new Map();

  /** A client's command, which may be an operator's. */
  request(kind: string): void {
    count(this.#requests, kind);
  }

  /** A message to another node; what a node tells itself is none. */
  sent(kind: string): void {
    count(this.#sent, kind);
  }

  /** `hedged` and `read-repair` among others. */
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

/** The kinds are those of closed unions, so a tally stays small. */
function count(tally: Tally, kind: string): void {
  tally.set(kind, (tally.get(kind) ?? 0) + 1);
}
