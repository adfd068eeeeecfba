/**
 * Stores the latest heartbeat of each member and selects the heartbeats for a gossip message. If
 * they do not all fit, recent changes (a restart, an epoch, a suspicion) have priority for enough
 * rounds to reach every node. The rest are sent round-robin. Message size is therefore bounded in a
 * cluster of any size.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import type { Heartbeat } from "../messages.ts";

/** Rounds added to log2(cluster size), because random gossip reaches some nodes late. */
const extraRounds = 4;
/** Limit on superseded incarnations remembered per node. */
const endedMax = 8;

export class Heartbeats {
  readonly #max: number;
  readonly #known = new Map<NodeId, Heartbeat>();
  /** Start times of past incarnations that look newer than the current one after a clock jump. */
  readonly #ended = new Map<NodeId, readonly Millis[]>();
  /** Remaining priority rounds for each recently changed node, oldest change first. */
  readonly #news = new Map<NodeId, number>();
  /** Round-robin positions in the changed and the unchanged heartbeats. */
  readonly #turns = { news: 0, rest: 0 };

  constructor(max: number) {
    this.#max = max;
  }

  of(node: NodeId): Heartbeat | undefined {
    return this.#known.get(node);
  }

  all(): Iterable<Heartbeat> {
    return this.#known.values();
  }

  /**
   * Stores a heartbeat, or returns false if it is stale. A node's own report overrides an
   * incarnation with a later start time. Otherwise, a node that lost its incarnation record and had
   * its clock set back would be ignored.
   */
  learn(heartbeat: Heartbeat, teller: NodeId): boolean {
    const { node, started } = heartbeat;
    const known = this.#known.get(node);
    const ended = this.#ended.get(node) ?? [];
    const hasOutlived = node === teller && known !== undefined && known.started > started;
    if (node !== teller && ended.includes(started)) return false;
    if (!hasOutlived && known !== undefined && !isNewer(heartbeat, known)) return false;
    if (hasOutlived || ended.includes(started)) {
      const others = ended.filter((life) => life !== started);
      this.#ended.set(node, hasOutlived ? [...others, known.started].slice(-endedMax) : others);
    }
    this.#known.set(node, heartbeat);
    if (known === undefined || !saysTheSame(heartbeat, known)) {
      this.#news.delete(node);
      this.#news.set(node, Math.ceil(Math.log2(this.#known.size + 1)) + extraRounds);
    }
    return true;
  }

  age(): void {
    for (const [node, rounds] of this.#news) {
      if (rounds > 1) this.#news.set(node, rounds - 1);
      else this.#news.delete(node);
    }
  }

  /** `own` is undefined until this node may publish its heartbeat. */
  toTell(own: Heartbeat | undefined): readonly Heartbeat[] {
    return this.#bounded(this.#with(own), own);
  }

  /** Returns the heartbeats that the peer lacks. A list below the size limit is its full set. */
  lackedBy(theirs: readonly Heartbeat[], own: Heartbeat | undefined): readonly Heartbeat[] {
    const told = new Map(theirs.map((heartbeat) => [heartbeat.node, heartbeat]));
    const isAll = theirs.length < this.#max;
    const lacked = this.#with(own).filter((mine) => {
      const their = told.get(mine.node);
      return their === undefined ? isAll || this.#news.has(mine.node) : isNewer(mine, their);
    });
    return this.#bounded(lacked, own);
  }

  #with(own: Heartbeat | undefined): readonly Heartbeat[] {
    return own === undefined ? [...this.#known.values()] : [own, ...this.#known.values()];
  }

  #bounded(all: readonly Heartbeat[], own: Heartbeat | undefined): readonly Heartbeat[] {
    if (all.length <= this.#max) return all;
    const isNews = ({ node }: Heartbeat): boolean => node !== own?.node && this.#news.has(node);
    const first = all.filter(({ node }) => node === own?.node);
    // Reserve a quarter of the message for unchanged heartbeats.
    const newsMax = this.#max - (this.#max >> 2) - first.length;
    const news = this.#someOf("news", all.filter(isNews), newsMax);
    const rest = all.filter((heartbeat) => heartbeat.node !== own?.node && !isNews(heartbeat));
    const room = this.#max - first.length - news.length;
    return [...first, ...news, ...this.#someOf("rest", rest, room)];
  }

  #someOf(which: "news" | "rest", list: readonly Heartbeat[], count: number): readonly Heartbeat[] {
    if (list.length <= count) return list;
    const from = this.#turns[which] % list.length;
    this.#turns[which] += count;
    return [...list.slice(from), ...list.slice(0, from)].slice(0, count);
  }
}

/** Compares by process start time, then by heartbeat counter. */
function isNewer(a: Heartbeat, b: Heartbeat): boolean {
  return a.started !== b.started ? a.started > b.started : a.heartbeat > b.heartbeat;
}

/** Ignores the heartbeat counter, and compares hint and rebuild counts only with zero. */
function saysTheSame(a: Heartbeat, b: Heartbeat): boolean {
  return (
    a.started === b.started &&
    a.epoch === b.epoch &&
    a.hints > 0 === b.hints > 0 &&
    a.filling > 0 === b.filling > 0 &&
    a.suspects.length === b.suspects.length &&
    a.suspects.every((node, i) => node === b.suspects[i])
  );
}
