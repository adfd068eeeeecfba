/**
 * Detects a data directory that was rolled back, for example to a backup or a VM snapshot. Such a
 * node has lost acknowledged writes and votes, and only its peers can tell.
 *
 * An incarnation is one run of the process, identified by its start time. A node durably records
 * each incarnation with a heartbeat ceiling before it publishes any heartbeat up to that ceiling.
 * Peers record the incarnations that they see. After starting, the node sends its record to every
 * member, and each replies with the incarnations that the record does not cover. Any such
 * incarnation proves a rollback, even if the reply arrives days later.
 *
 * The node adds lost incarnations to its record only after rebuilding all its replicas, so a
 * restart during the rebuild detects the rollback again. A rollback within one heartbeat
 * reservation (one to two minutes) of the same incarnation is not detected.
 *
 * Both records are a version byte followed by varints:
 * - `lives`: a count, then the start time and heartbeat ceiling of each local incarnation.
 * - `lives-seen`: a node count, then each node's ID and its incarnations in the same form, with the
 *   last heartbeat seen in place of the ceiling.
 */

import type { Millis, NodeId } from "../base/ids.ts";
import { membersMax, ownIncarnationsMax, peerIncarnationsMax } from "../base/limits.ts";
import type { Heartbeat, Incarnation, IncarnationMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { readLives, writeLives } from "../protocol/incarnations.ts";
import { Malformed, Reader } from "../protocol/reader.ts";
import { Writer } from "../protocol/writer.ts";
import type { RingView } from "../ring/ring.ts";

const tuning = {
  /** Heartbeats reserved per write. The reservation is renewed when half is used. */
  block: 120,
  /** Retry interval for unanswered queries and failed writes. */
  askMs: 250,
  /** Interval between saves of peers' heartbeats. A new incarnation is saved on the next tick. */
  saveMs: 60_000,
} as const;

export interface LivesParts extends NodeContext {
  /** Returns this node's current heartbeat counter. */
  heartbeat(): number;
  /** True if no local replica is rebuilding. */
  isFilled(): boolean;
  onForgotten(now: Millis): void;
}

export const ownName = "lives";
export const seenName = "lives-seen";
/** Limit on members queried per retry interval. */
const asksMax = 32;

export class Lives {
  readonly #parts: LivesParts;
  /** This directory's incarnations, ordered by start time. Undefined until loaded. */
  #own: readonly Incarnation[] | undefined;
  #seen: Map<NodeId, readonly Incarnation[]> | undefined;
  #ceiling = 0;
  readonly #answered = new Set<NodeId>();
  /** Incarnations that peers reported and the local record lacks. Cleared after the rebuild. */
  #forgotten: readonly Incarnation[] = [];
  #isForgetful = false;
  #isSavingOwn = false;
  #isSavingSeen = false;
  #hasNewLife = false;
  #hasNewHeartbeat = false;
  #askAt: Millis = 0;
  #saveAt: Millis = 0;
  /** Earliest time to retry a failed write of the local record. */
  #retryAt: Millis = 0;

  constructor(parts: LivesParts) {
    this.#parts = parts;
  }

  start(): void {
    const { out } = this.#parts;
    out.store({ kind: "load-meta", name: ownName }, (outcome) => {
      this.#own = decodeLives(outcome.kind === "meta" ? outcome.bytes : undefined);
      this.#saveOwn();
    });
    out.store({ kind: "load-meta", name: seenName }, (outcome) => {
      this.#seen = decodeSeen(outcome.kind === "meta" ? outcome.bytes : undefined);
    });
  }

  /** The highest heartbeat that may be published; 0 until the first reservation is durable. */
  get heartbeatMax(): number {
    return this.#ceiling;
  }

  /** True once a majority of `voters`, counting this node, has answered the rollback check. */
  isTold(voters: readonly NodeId[]): boolean {
    const { self } = this.#parts;
    const told = voters.filter((node) => node === self || this.#answered.has(node));
    return 2 * told.length > voters.length;
  }

  heard({ node, started, heartbeat }: Pick<Heartbeat, "node" | "started" | "heartbeat">): void {
    if (this.#seen === undefined || node === this.#parts.self) return;
    const lives = this.#seen.get(node) ?? [];
    const known = lives.find((life) => life.started === started);
    if (known !== undefined && known.heartbeat >= heartbeat) return;
    this.#seen.set(node, withLife(lives, { started, heartbeat }, peerIncarnationsMax));
    if (known === undefined) this.#hasNewLife = true;
    else this.#hasNewHeartbeat = true;
  }

  receive(now: Millis, from: NodeId, message: IncarnationMessage): void {
    if (message.kind === "lives-ask") this.#answer(from, message);
    else if (message.started === this.#parts.started) this.#learn(now, from, message.forgotten);
  }

  tick(now: Millis): void {
    const isLow = this.#ceiling - this.#parts.heartbeat() < tuning.block / 2;
    if (isLow && now >= this.#retryAt) this.#saveOwn();
    if (this.#forgotten.length > 0 && this.#parts.isFilled()) this.#account();
    if (now >= this.#askAt && this.#ceiling > 0) {
      this.#askAt = now + tuning.askMs;
      this.#ask();
    }
    if (this.#hasNewLife || (this.#hasNewHeartbeat && now >= this.#saveAt)) this.#saveSeen(now);
  }

  #ask(): void {
    const { self, started, out, liveness } = this.#parts;
    const members = this.#parts.ring().state.members;
    let room = asksMax;
    for (const { id, state } of members) {
      const isDue = id !== self && state !== "left" && !this.#answered.has(id);
      if (!isDue || !liveness.isLive(id)) continue;
      out.send(id, { kind: "lives-ask", started, lives: this.#own ?? [] });
      room -= 1;
      if (room === 0) return;
    }
  }

  /** Replies with the incarnations that the sender's record lacks, and prunes those it covers. */
  #answer(
    from: NodeId,
    { started, lives }: IncarnationMessage & { readonly kind: "lives-ask" },
  ): void {
    if (this.#seen === undefined) return;
    this.heard({ node: from, started, heartbeat: 0 });
    const seen = this.#seen.get(from) ?? [];
    const forgotten = seen.filter((life) => life.started !== started && !isKnown(life, lives));
    const kept = seen.filter((life) => life.started >= started || forgotten.includes(life));
    if (kept.length < seen.length) {
      this.#seen.set(from, kept);
      this.#hasNewHeartbeat = true;
    }
    this.#parts.out.send(from, { kind: "lives", started, forgotten });
  }

  #learn(now: Millis, from: NodeId, forgotten: readonly Incarnation[]): void {
    this.#answered.add(from);
    const own = this.#own ?? [];
    const news = forgotten.filter((life) => {
      return !isKnown(life, own) && !isKnown(life, this.#forgotten);
    });
    const [first] = news;
    if (first === undefined) return;
    for (const life of news) this.#forgotten = withLife(this.#forgotten, life, ownIncarnationsMax);
    this.#parts.out.notice({ kind: "forgotten", teller: from, started: first.started });
    // All lost data predates this process, so one rebuild covers later reports too.
    if (this.#isForgetful) return;
    this.#isForgetful = true;
    this.#parts.onForgotten(now);
  }

  /** Adds the lost incarnations to the local record once the rebuild is complete. */
  #account(): void {
    for (const life of this.#forgotten) {
      this.#own = withLife(this.#own ?? [], life, ownIncarnationsMax);
    }
    this.#forgotten = [];
    this.#saveOwn();
  }

  /** Raises the heartbeat ceiling. The new ceiling applies once it is durable. */
  #saveOwn(): void {
    if (this.#own === undefined || this.#isSavingOwn) return;
    const { started, out } = this.#parts;
    const heartbeat = this.#parts.heartbeat() + tuning.block;
    this.#own = withLife(this.#own, { started, heartbeat }, ownIncarnationsMax);
    this.#isSavingOwn = true;
    const bytes = encodeLives(this.#own);
    out.store({ kind: "save-meta", name: ownName, bytes }, (outcome, later) => {
      this.#isSavingOwn = false;
      if (outcome.kind === "failed") this.#retryAt = later + tuning.askMs;
      else this.#ceiling = Math.max(this.#ceiling, heartbeat);
    });
  }

  #saveSeen(now: Millis): void {
    if (this.#seen === undefined || this.#isSavingSeen) return;
    const ring = this.#parts.ring();
    for (const node of this.#seen.keys()) if (!isThere(ring, node)) this.#seen.delete(node);
    this.#hasNewLife = false;
    this.#hasNewHeartbeat = false;
    this.#isSavingSeen = true;
    this.#saveAt = now + tuning.saveMs;
    const bytes = encodeSeen(this.#seen);
    this.#parts.out.store({ kind: "save-meta", name: seenName, bytes }, (outcome) => {
      this.#isSavingSeen = false;
      if (outcome.kind === "failed") this.#hasNewHeartbeat = true;
    });
  }
}

function isThere({ state }: RingView, node: NodeId): boolean {
  return state.members.some((member) => member.id === node && member.state !== "left");
}

const recordVersion = 1;
const nodeBytesMin = 2;

export function encodeLives(lives: readonly Incarnation[]): Uint8Array {
  const writer = new Writer(64);
  writer.u8(recordVersion);
  writeLives(writer, lives);
  return writer.bytes.slice(0, writer.at);
}

/** Returns an empty list for a missing or corrupt record, so peers will report a rollback. */
export function decodeLives(bytes: Uint8Array | undefined): readonly Incarnation[] {
  return decoded(bytes, (reader) => readLives(reader, ownIncarnationsMax)) ?? [];
}

export function encodeSeen(seen: ReadonlyMap<NodeId, readonly Incarnation[]>): Uint8Array {
  const writer = new Writer(256);
  writer.u8(recordVersion);
  writer.count(seen.size);
  for (const [node, lives] of seen) {
    writer.varint(node);
    writeLives(writer, lives);
  }
  return writer.bytes.slice(0, writer.at);
}

export function decodeSeen(bytes: Uint8Array | undefined): Map<NodeId, readonly Incarnation[]> {
  const seen = decoded(bytes, (reader) => {
    const lives = new Map<NodeId, readonly Incarnation[]>();
    for (let left = reader.count(nodeBytesMin, membersMax); left > 0; left--) {
      lives.set(reader.varint(), readLives(reader, peerIncarnationsMax));
    }
    return lives;
  });
  return seen ?? new Map();
}

/**
 * True if `past` covers the incarnation and its heartbeat. An incarnation older than every entry of
 * a full record may have been evicted, so it counts as covered.
 */
export function isKnown(
  { started, heartbeat }: Incarnation,
  past: readonly Incarnation[],
): boolean {
  const own = past.find((life) => life.started === started);
  if (own !== undefined) return heartbeat <= own.heartbeat;
  const [oldest] = past;
  return oldest !== undefined && past.length >= ownIncarnationsMax && started < oldest.started;
}

/** Adds or updates an incarnation, and keeps the newest `max` in order of start time. */
export function withLife(
  lives: readonly Incarnation[],
  life: Incarnation,
  max: number,
): readonly Incarnation[] {
  const known = lives.find(({ started }) => started === life.started);
  const heartbeat = Math.max(life.heartbeat, known?.heartbeat ?? 0);
  const others = lives.filter((other) => other !== known);
  const all = [...others, { started: life.started, heartbeat }];
  return all.sort((a, b) => a.started - b.started).slice(-max);
}

function decoded<T>(bytes: Uint8Array | undefined, read: (reader: Reader) => T): T | undefined {
  if (bytes === undefined) return undefined;
  const reader = new Reader(bytes);
  try {
    if (reader.u8() !== recordVersion) return undefined;
    const value = read(reader);
    reader.finish();
    return value;
  } catch (error) {
    if (error instanceof Malformed) return undefined;
    throw error;
  }
}
