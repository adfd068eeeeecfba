/**
 * A seeded network that delays, drops, duplicates and reorders frames. Each fault has its own
 * random stream, advanced for every frame, so disabling one fault does not affect the others. Links
 * are cut per direction, which allows any partition topology.
 */
import type { NodeId } from "../../src/core/base/ids.ts";
import { type Random, seededRandom } from "../../src/core/base/random.ts";
import type { Timeline } from "./timeline.ts";

export interface Weather {
  readonly delayMsMin: number;
  readonly delayMsMax: number;
  /** Probability from 0 to 1, as are `repeat` and `echo`. */
  readonly loss: number;
  readonly repeat: number;
  /**
   * Probability of a duplicate that arrives seconds later, possibly after the receiver restarts.
   */
  readonly echo: number;
}

export const calm: Weather = { delayMsMin: 0.2, delayMsMax: 2, loss: 0, repeat: 0, echo: 0 };
export const rough: Weather = { ...calm, delayMsMax: 60, loss: 0.02, repeat: 0.02, echo: 0.002 };

const echoMsMin = 500;
const echoMsMax = 10_000;
/** Frames recorded per sender for `replay`. */
const keptMax = 48;
/** A frame that would queue longer at a slow receiver is dropped, as real queues are bounded. */
const queueMsMax = 4_000;

interface Sent {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly frame: Uint8Array;
  deliver(frame: Uint8Array): void;
}

interface Slowness {
  readonly bytesPerMs: number;
  /** When the receiver finishes reading the queued frames. */
  busyUntil: number;
}

export class Network {
  weather: Weather;
  sent = 0;
  bytes = 0;
  isFar: (from: NodeId, to: NodeId) => boolean = () => false;
  /** Replaces `conditions` on links between data centres. */
  farWeather: Weather | undefined;
  readonly #timeline: Timeline;
  readonly #streams: Readonly<Record<"delay" | "loss" | "repeat" | "echo", Random>>;
  /** Cut links by tag, so that healing one fault does not heal another. */
  readonly #cuts = new Map<string, Set<number>>();
  readonly #slow = new Map<NodeId, Slowness>();
  readonly #kept = new Map<NodeId, Sent[]>();
  readonly #past = new Map<NodeId, Sent[]>();
  /** Enables recording for `replay`. */
  keepsPast = false;

  constructor(timeline: Timeline, seed: number, weather: Weather) {
    this.#timeline = timeline;
    this.weather = weather;
    const stream = (number: number): Random => seededRandom(seed * 64 + number);
    this.#streams = { delay: stream(0), loss: stream(1), repeat: stream(2), echo: stream(3) };
  }

  send(from: NodeId, to: NodeId, frame: Uint8Array, deliver: (frame: Uint8Array) => void): void {
    this.sent += 1;
    this.bytes += frame.length;
    const sent = { from, to, frame, deliver };
    if (this.keepsPast) this.#keep(sent);
    const weather = this.#weatherOf(from, to);
    const { delay, loss, repeat, echo } = this.#streams;
    const [first, second] = [delayOf(weather, delay), delayOf(weather, repeat)];
    const isRepeated = happens(weather.repeat, repeat);
    const echoMs = echoMsMin + echo.below(echoMsMax - echoMsMin);
    const isEchoed = happens(weather.echo, echo);
    if (!happens(weather.loss, loss)) this.#arrive(sent, first);
    if (isRepeated) this.#arrive(sent, second);
    if (isEchoed) this.#arrive(sent, echoMs);
  }

  isCut(from: NodeId, to: NodeId): boolean {
    if (this.#cuts.size === 0) return false;
    const link = linkOf(from, to);
    for (const links of this.#cuts.values()) if (links.has(link)) return true;
    return false;
  }

  cut(from: NodeId, to: NodeId, by = ""): void {
    const links = this.#cuts.get(by) ?? new Set();
    this.#cuts.set(by, links.add(linkOf(from, to)));
  }

  /** No message passes between members of different groups. */
  partition(...groups: readonly (readonly NodeId[])[]): void {
    for (const group of groups) {
      for (const other of groups) {
        if (group === other) continue;
        for (const from of group) for (const to of other) this.cut(from, to);
      }
    }
  }

  /** Restores the links that were cut with `tag`, or all links. */
  heal(by?: string): void {
    if (by === undefined) this.#cuts.clear();
    else this.#cuts.delete(by);
  }

  /** Limits the node's inbound bandwidth. Omit `bytesPerMs` to remove the limit. */
  slow(node: NodeId, bytesPerMs?: number): void {
    if (bytesPerMs === undefined) this.#slow.delete(node);
    else this.#slow.set(node, { bytesPerMs, busyUntil: 0 });
  }

  /** Makes the crashed node's recent frames available to `replay`. */
  ended(node: NodeId): void {
    const past = [...(this.#past.get(node) ?? []), ...(this.#kept.get(node) ?? [])];
    this.#past.set(node, past.slice(-2 * keptMax));
    this.#kept.delete(node);
  }

  /** Redelivers random frames of the node's earlier incarnations. Returns their number. */
  replay(node: NodeId, random: Random): number {
    const past = this.#past.get(node) ?? [];
    const chosen = past.filter(() => random.below(2) === 0);
    for (const sent of chosen) this.#arrive(sent, random.below(3_000));
    return chosen.length;
  }

  #arrive(sent: Sent, afterMs: number): void {
    const { from, to, frame } = sent;
    const waitMs = this.#slow.size === 0 ? 0 : this.#queueFor(to, frame.length, afterMs);
    if (waitMs > queueMsMax) return;
    // The driver calls `markAsyncWork` if the delivery starts asynchronous work.
    this.#timeline.afterQuietly(afterMs + waitMs, () => {
      if (!this.isCut(from, to)) sent.deliver(frame);
    });
  }

  /** Returns the frame's queueing delay in milliseconds. */
  #queueFor(to: NodeId, bytes: number, afterMs: number): number {
    const slow = this.#slow.get(to);
    if (slow === undefined) return 0;
    const at = this.#timeline.now + afterMs;
    const taken = Math.max(at, slow.busyUntil) + bytes / slow.bytesPerMs;
    if (taken - at <= queueMsMax) slow.busyUntil = taken;
    return taken - at;
  }

  #keep(sent: Sent): void {
    const kept = this.#kept.get(sent.from) ?? [];
    this.#kept.set(sent.from, kept);
    if (kept.length < keptMax) kept.push(sent);
    else kept[this.sent % keptMax] = sent;
  }

  #weatherOf(from: NodeId, to: NodeId): Weather {
    const { farWeather } = this;
    return farWeather !== undefined && this.isFar(from, to) ? farWeather : this.weather;
  }
}

function linkOf(from: NodeId, to: NodeId): number {
  return from * 65_536 + to;
}

function delayOf({ delayMsMin, delayMsMax }: Weather, random: Random): number {
  return delayMsMin + ((delayMsMax - delayMsMin) * random.below(1_000)) / 1_000;
}

function happens(chance: number, random: Random): boolean {
  return random.below(1_000_000) < chance * 1_000_000;
}
