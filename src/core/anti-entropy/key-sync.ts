/**
 * Syncs the keys of differing Merkle leaves, one page at a time. Lists key digests on both sides,
 * pulls and merges the keys that differ, then pushes the versions that the peer still lacks. The
 * merge determines which versions are newer.
 */

import type { Hash, Millis, Partition } from "../base/ids.ts";
import { toMapKey } from "../base/key.ts";
import { pageBytesTarget } from "../base/limits.ts";
import type { KeyDigest } from "../messages.ts";
import { digestOf, isSameHash } from "../versions/digest.ts";
import type { Entry } from "../versions/versions.ts";
import type { Dialogue } from "./channel.ts";

export interface TradeParts {
  readonly dialogue: Dialogue;
  readonly leaves: readonly number[];
  /** If true, pulls nothing and pushes the local versions of every differing key. */
  readonly isGiving: boolean;
  partitionOf(entry: Entry): Partition;
  onTraded(
    now: Millis,
    counts: {
      /** `sent` counts pushed keys. `received` counts pulled keys that changed local data. */
      readonly sent: number;
      readonly received: number;
    },
  ): void;
}

/**
 * Target number of keys per listing. Processing one listing blocks the event loop for about 1 ms.
 */
const keysListedAim = 1_024;
/** Keys per pull or push. A batch is merged in one event-loop turn, at 10 to 15 µs per key. */
const keysTradedFirst = 64;
const keysTradedMax = 128;
/** Leaves per listing. The count adapts once the number of keys per leaf is known. */
const leavesListedFirst = 8;
const leavesListedMax = 256;

export class Trade {
  readonly #parts: TradeParts;
  readonly #dialogue: Dialogue;
  /** Leaves that have not been listed yet. */
  readonly #leaves: number[];
  #pull: readonly Hash[] = [];
  #push: readonly Hash[] = [];
  #leavesAtATime = leavesListedFirst;
  #keysAtATime = keysTradedFirst;
  /** The differing tokens that exist on both sides, by `tokenName`. */
  #shared: ReadonlySet<string> = new Set();
  /** The peer's digest of each pulled key, to avoid pushing back identical versions. */
  readonly #theirs = new Map<string, Hash>();
  #sent = 0;
  #received = 0;

  constructor(parts: TradeParts) {
    this.#parts = parts;
    this.#dialogue = parts.dialogue;
    this.#leaves = [...parts.leaves];
  }

  start(now: Millis): void {
    this.#dialogue.beginPage(now);
    this.#list(now);
  }

  #list(now: Millis): void {
    const leaves = this.#leaves.splice(0, this.#leavesAtATime);
    if (leaves.length === 0) {
      this.#parts.onTraded(now, { sent: this.#sent, received: this.#received });
      return;
    }
    const question = { kind: "tree-leaves", leaves, digests: [] } as const;
    this.#dialogue.ask(now, question, "tree-leaves", ({ digests: theirs }) => {
      const work = { kind: "leaf", partition: this.#dialogue.partition, leaves } as const;
      this.#dialogue.store(work, "leaf", ({ digests: mine }, later) => {
        const keysPerLeaf = Math.max(1, mine.length, theirs.length) / leaves.length;
        const fitting = Math.max(1, Math.floor(keysListedAim / keysPerLeaf));
        this.#leavesAtATime = Math.min(leavesListedMax, fitting);
        const { pull, shared, push } = differingKeys(mine, theirs);
        const { isGiving } = this.#parts;
        const isOurs = (token: Hash): boolean => shared.has(tokenName(token));
        this.#pull = isGiving ? [] : pull;
        this.#shared = shared;
        this.#push = isGiving ? [...pull.filter(isOurs), ...push] : push;
        this.#theirs.clear();
        this.#pullNext(later);
      });
    });
  }

  #pullNext(now: Millis): void {
    const tokens = this.#pull.slice(0, this.#keysAtATime);
    if (tokens.length === 0) {
      this.#pushNext(now);
      return;
    }
    this.#dialogue.ask(now, { kind: "tree-pull", tokens }, "tree-push", (answer, later) => {
      const { entries, round } = answer;
      if (!entries.every((each) => this.#parts.partitionOf(each) === this.#dialogue.partition)) {
        this.#dialogue.fail(later, "refused");
        return;
      }
      this.#pull = withoutPage(this.#pull, tokens.length, entries);
      // Match the batch size to the page size, because tokens that do not fit must be resent.
      const isPage = entries.length < tokens.length;
      const fitting = isPage ? Math.max(1, entries.length) : 2 * this.#keysAtATime;
      this.#keysAtATime = Math.min(keysTradedMax, fitting);
      if (entries.length === 0) this.#pullNext(later);
      else this.#takeIn(entries, round);
    });
  }

  #takeIn(entries: readonly Entry[], round: number): void {
    const work = { kind: "merge", entries, round } as const;
    this.#dialogue.store(work, "merged", ({ changed }, now) => {
      this.#received += changed;
      // If the key also existed locally, the merged result may have versions that the peer lacks.
      const shared = entries.filter(({ key }) => this.#shared.has(tokenName(key)));
      for (const { key, versions } of shared) this.#theirs.set(toMapKey(key), digestOf(versions));
      this.#push = [...this.#push, ...shared.map(({ key: { high, low } }) => ({ high, low }))];
      this.#dialogue.turnPage(now, (later) => this.#pullNext(later));
    });
  }

  #pushNext(now: Millis): void {
    const tokens = this.#push.slice(0, this.#keysAtATime);
    if (tokens.length === 0) {
      this.#dialogue.turnPage(now, (later) => this.#list(later));
      return;
    }
    const { partition } = this.#dialogue;
    const work = { kind: "by-token", partition, tokens, bytes: pageBytesTarget } as const;
    this.#dialogue.store(work, "entries", ({ entries, round }, later) => {
      this.#push = withoutPage(this.#push, tokens.length, entries);
      const news = entries.filter(({ key, versions }) => {
        const theirs = this.#theirs.get(toMapKey(key));
        return theirs === undefined || !isSameHash(theirs, digestOf(versions));
      });
      if (news.length === 0) this.#dialogue.turnPage(later, (at) => this.#pushNext(at));
      else this.#give(later, news, round);
    });
  }

  #give(now: Millis, entries: readonly Entry[], round: number): void {
    const question = { kind: "tree-push", entries, round } as const;
    this.#dialogue.ask(now, question, "tree-close", (_answer, later) => {
      this.#sent += entries.length;
      this.#dialogue.turnPage(later, (at) => this.#pushNext(at));
    });
  }
}

/**
 * Removes the tokens that `page` returned. Pages have a size limit, so the other tokens are
 * requested again. If the page has none of the requested tokens, their keys no longer exist and are
 * skipped.
 */
function withoutPage(
  tokens: readonly Hash[],
  asked: number,
  page: readonly Entry[],
): readonly Hash[] {
  const came = new Set(page.map(({ key }) => tokenName(key)));
  const left = tokens.filter((token) => !came.has(tokenName(token)));
  return left.length < tokens.length ? left : tokens.slice(asked);
}

export function differingAt(mine: readonly Hash[], theirs: readonly Hash[]): number[] {
  const places: number[] = [];
  for (let at = 0; at < mine.length; at++) {
    const [left, right] = [mine[at], theirs[at]];
    if (left === undefined || right === undefined || !isSameHash(left, right)) places.push(at);
  }
  return places;
}

export interface KeyDifferences {
  /** Tokens that differ or exist only on the peer. */
  readonly pull: readonly Hash[];
  /** The tokens in `pull` that also exist locally, by `tokenName`. */
  readonly shared: ReadonlySet<string>;
  /** Tokens that exist only locally. */
  readonly push: readonly Hash[];
}

export function differingKeys(
  mine: readonly KeyDigest[],
  theirs: readonly KeyDigest[],
): KeyDifferences {
  const ours = summed(mine);
  const pull: Hash[] = [];
  const shared = new Set<string>();
  const rest = summed(theirs);
  for (const [name, { token, digest }] of rest) {
    const own = ours.get(name);
    if (own !== undefined && isSameHash(own.digest, digest)) continue;
    pull.push(token);
    if (own !== undefined) shared.add(name);
  }
  const push: Hash[] = [];
  for (const [name, { token }] of ours) if (!rest.has(name)) push.push(token);
  return { pull, shared, push };
}

export function tokenName({ high, low }: Hash): string {
  return `${high}/${low}`;
}

/** Keys with the same token (probability 2^-64 per pair) share an entry that sums their digests. */
function summed(digests: readonly KeyDigest[]): Map<string, KeyDigest> {
  const byToken = new Map<string, KeyDigest>();
  for (const each of digests) {
    const name = tokenName(each.token);
    const twin = byToken.get(name);
    byToken.set(name, twin === undefined ? each : { token: each.token, digest: sum(twin, each) });
  }
  return byToken;
}

function sum({ digest: a }: KeyDigest, { digest: b }: KeyDigest): Hash {
  return { high: (a.high + b.high) >>> 0, low: (a.low + b.low) >>> 0 };
}
