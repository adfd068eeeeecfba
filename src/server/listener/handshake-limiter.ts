/**
 * Begins connections one after the other. One costs up to 5 ms of the only thread, most of it for
 * TLS: hundreds that arrive together would all be begun in one turn of the loop, while every client
 * that is in already waits. So a few go through at once and the rest with pauses between them. The
 * pauses grow while many come in vain: those who go through and are not let in, or who are let in
 * and break the rules. Addresses from which somebody was let in and those that are new take turns;
 * those from which all came in vain are last, though not for ever. Of each kind it is the address
 * whose last turn is longest ago, and there whoever came last: he is the likeliest to be still
 * there, and whoever brings hundreds holds up only himself.
 */
import { handshakeMsMax } from "../../transport/sockets.ts";

export interface TurnstileLimits {
  /** So many go through at once, where none did for a while. */
  readonly atOnce: number;
  /** One more after each such time … */
  readonly everyMs: number;
  /** … or after each such time while more than `inVainMax` came in vain … */
  readonly warilyEveryMs: number;
  /** … and after this where somebody did from the same address. */
  readonly againEveryMs: number;
  readonly inVainMax: number;
  /** One of those is forgotten after each such time. */
  readonly forgetMs: number;
  /** Whoever waited longer would give up before he is through. */
  readonly waitMsMax: number;
}

const limits = {
  ...{ atOnce: 4, inVainMax: 32 },
  waitMsMax: handshakeMsMax / 2,
};

/**
 * By whether a connection begins with a handshake of TLS. That takes 3 ms, so attackers that come
 * again and again may do it so seldom that less than one request in a hundred meets them.
 */
export const turnstileLimits: Readonly<Record<"clear" | "tls", TurnstileLimits>> = {
  clear: { ...limits, everyMs: 2, warilyEveryMs: 10, againEveryMs: 100, forgetMs: 100 },
  tls: { ...limits, everyMs: 10, warilyEveryMs: 40, againEveryMs: 400, forgetMs: 400 },
};

/** Who wants to go through. */
export interface Comer {
  readonly socket: { readonly destroyed: boolean; destroy(): unknown };
  begin(): void;
}

interface Waiting extends Comer {
  readonly since: number;
}

/** Timers may come a little early. */
const enough = 0.9;
/** Of each kind so many are remembered. */
const addressesMax = 1_000;
/** A guest's address may have so many on their way in: a peer opens three connections at once. */
const owedMax = 8;
/** Later than any time. */
const behindAll = 1e12;
/** Who waited for too long is sent away, but few at a time: each costs the others 0.1 ms. */
const sentAwayMax = 4;

export class Turnstile {
  readonly #limits: TurnstileLimits;
  /** By address, the last comer last. */
  readonly #waiting = new Map<string, Waiting[]>();
  /** Addresses from which somebody was let in, and those from which all came in vain since. */
  readonly #guests = new Turns();
  readonly #strangers = new Turns();
  /** How many may go through now, at the time of the last look. */
  #free: number;
  #inVain = 0;
  #lookedAt = 0;
  /** Whether whoever went through last was none, so that neither kind holds up the other. */
  #isGuestNext = false;
  /** When a stranger last had his turn. */
  #riskedAt = Number.NEGATIVE_INFINITY;
  #timer: NodeJS.Timeout | undefined;

  constructor(limits: TurnstileLimits) {
    this.#limits = limits;
    this.#free = limits.atOnce;
  }

  /** Has him begin now or later, once, unless he is gone by then. */
  pass(address: string, { socket, begin }: Comer): void {
    this.#look();
    if (this.#waiting.size === 0 && this.#free >= 1 && this.#mayBegin(address)) {
      this.#begin(address, begin);
      return;
    }
    const waiting = { socket, begin, since: this.#lookedAt };
    const line = this.#waiting.get(address);
    if (line === undefined) this.#waiting.set(address, [waiting]);
    else line.push(waiting);
    this.#timer ??= setInterval(() => this.#next(), this.#limits.everyMs).unref();
  }

  /** Somebody who went through was let in. */
  welcome(address: string): void {
    this.#inVain = Math.max(0, this.#inVain - 1);
    this.#strangers.delete(address);
    this.#guests.note(address, { at: performance.now(), owed: 0 });
  }

  /** Somebody who was let in broke the rules: he came in vain. */
  regret(address: string): void {
    this.#count();
    this.#guests.delete(address);
    this.#strangers.note(address, { at: performance.now(), owed: 0 });
  }

  close(): void {
    this.#waiting.clear();
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #look(): void {
    const { atOnce, everyMs, warilyEveryMs, inVainMax, forgetMs } = this.#limits;
    const now = performance.now();
    const passedMs = now - this.#lookedAt;
    const pauseMs = this.#inVain > inVainMax ? warilyEveryMs : everyMs;
    this.#free = Math.min(atOnce, this.#free + passedMs / pauseMs);
    this.#inVain = Math.max(0, this.#inVain - passedMs / forgetMs);
    this.#lookedAt = now;
  }

  #mayBegin(address: string): boolean {
    const { inVainMax, againEveryMs } = this.#limits;
    if (this.#inVain <= inVainMax || this.#strangers.of(address) === undefined) return true;
    return this.#lookedAt - this.#riskedAt >= againEveryMs;
  }

  /** He counts as come in vain until he is welcome. */
  #begin(address: string, begin: () => void): void {
    this.#free -= 1;
    this.#count();
    const at = this.#lookedAt;
    const owed = 1 + this.#owedBy(address);
    if (this.#strangers.of(address) !== undefined) this.#riskedAt = at;
    if (owed > owedMax) this.#guests.delete(address);
    (owed > owedMax ? this.#strangers : this.#guests).note(address, { at, owed });
    begin();
  }

  #owedBy(address: string): number {
    const guest = this.#guests.of(address);
    if (guest === undefined) return owedMax;
    return Math.max(0, guest.owed - (this.#lookedAt - guest.at) / this.#limits.forgetMs);
  }

  #count(): void {
    this.#inVain = Math.min(2 * this.#limits.inVainMax, this.#inVain + 1);
  }

  /** One a turn of the loop, however long the turn before it took. */
  #next(): void {
    this.#look();
    this.#tidy(this.#lookedAt);
    if (this.#waiting.size === 0) {
      clearInterval(this.#timer);
      this.#timer = undefined;
    }
    const address = this.#free < enough ? undefined : this.#nextAddress(this.#lookedAt);
    if (address === undefined || !this.#mayBegin(address)) return;
    const comer = this.#waiting.get(address)?.pop();
    if (comer === undefined) return;
    this.#isGuestNext = this.#guests.of(address) === undefined;
    this.#free = 1;
    this.#begin(address, comer.begin);
  }

  #tidy(now: number): void {
    let sentAway = 0;
    for (const [address, line] of this.#waiting) {
      while (line.at(-1)?.socket.destroyed) line.pop();
      // Who sent something and went away does not show it, since nobody has read that yet.
      while (line[0] !== undefined && now - line[0].since > this.#limits.waitMsMax) {
        if (!line[0].socket.destroyed && ++sentAway > sentAwayMax) break;
        line.shift()?.socket.destroy();
      }
      if (line.length === 0) this.#waiting.delete(address);
    }
  }

  #nextAddress(now: number): string | undefined {
    let next: string | undefined;
    let lowest = Number.POSITIVE_INFINITY;
    for (const [address, line] of this.#waiting) {
      const since = line.at(-1)?.since ?? 0;
      const rank = this.#rankOf(address);
      if (now - since > this.#limits.waitMsMax || rank > lowest) continue;
      next = address;
      lowest = rank;
    }
    return next;
  }

  #rankOf(address: string): number {
    const guest = this.#guests.of(address);
    if (guest !== undefined) return this.#isGuestNext ? guest.at - behindAll : guest.at;
    const stranger = this.#strangers.of(address);
    if (stranger === undefined) return 0;
    // However many others come: he may have been turned away for no fault of his.
    const isOverdue = this.#lookedAt - this.#riskedAt >= 2 * this.#limits.againEveryMs;
    return isOverdue ? stranger.at - 2 * behindAll : stranger.at + behindAll;
  }
}

interface TurnTaken {
  readonly at: number;
  /** Of a guest's address: so many went through since and were not let in. They are forgotten. */
  readonly owed: number;
}

/** The last turns of addresses, the longest ago first: of a bounded number of them. */
class Turns {
  readonly #taken = new Map<string, TurnTaken>();

  of(address: string): TurnTaken | undefined {
    return this.#taken.get(address);
  }

  delete(address: string): void {
    this.#taken.delete(address);
  }

  note(address: string, turn: TurnTaken): void {
    this.#taken.delete(address);
    this.#taken.set(address, turn);
    const [oldest = address] = this.#taken.keys();
    if (this.#taken.size > addressesMax) this.#taken.delete(oldest);
  }
}
