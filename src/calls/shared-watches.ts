/**
 * Lets the watches of one selection share a watcher, so that a write's reads do not grow with their
 * number. A group is a watcher and a buffer of its events. A subscriber is an offset in that buffer.
 *
 * Invariant: a subscriber enters a group only before its watcher starts, or by a transfer
 * (watch-transfer.ts). It therefore gets the events that a watcher of its own could have produced.
 *
 * Subscribers that arrive together with the same cursor catch up in one group. After `ready`, they
 * move to another group. A group runs at the speed of its fastest subscriber. One that falls too far
 * behind leaves it, and resumes from its position when it next asks for an event.
 */

import type { KeySelection } from "../../native-free-engine/base/change-log.ts";
import type { WatchBudget } from "../../native-free-engine/base/delivered-keys.ts";
import { queueMicrotask } from "../../native-free-engine/base/real-timers.ts";
import {
  type KeyRead,
  newWatchBudget,
  Watcher,
  type WatcherEvent,
} from "../../native-free-engine/base/watcher.ts";
import { EventBuffer } from "./watch-buffer.ts";
import { WatchCursors } from "./watch-cursor.ts";
import { ClusterFeed, type WatchHost } from "./watch-feed.ts";
import type { WatchedRead } from "./watch-states.ts";
import { isNewState, startTransfer, type Transfer } from "./watch-transfer.ts";

export interface WatchTarget {
  /** May serve other subscribers of the selection, so the caller must authorize each one. */
  readonly host: WatchHost;
  readonly bucket: string;
  readonly selection: KeySelection;
  readonly changesOnly: boolean;
}

export interface SharingOptions {
  /** Default: one for each watcher. */
  readonly budget?: WatchBudget;
  /** How much to buffer for subscribers that take events in batches. */
  readonly batchBytes: number;
}

export interface SubscriberListener {
  /** Called once after `take` has returned undefined, and when the watch fails. */
  onReadable(): void;
}

/** The subscribers of a group get the same object. */
export type SharedEvent = WatcherEvent<WatchedRead>;

interface Progress {
  /** A cursor that covers only earlier events. Defined during a listing too. */
  readonly position: string | undefined;
  readonly completedRound: number;
}

interface BufferedEvent extends Progress {
  readonly event: SharedEvent;
  readonly read: KeyRead | undefined;
}

/** The groups of one target. */
interface GroupSet {
  readonly target: WatchTarget;
  readonly running: Set<Group>;
  /** The groups that have not started, by their starting point. */
  readonly forming: Map<string, Group>;
  lastStartAt: number;
  onEmpty(): void;
}

/** Subscribers that arrive within this time of a start wait for each other. */
const startIntervalMs = 100;
const lagBytesMax = 4 << 20;
/** Each subscriber may buffer this much, even if slow ones have used up the budget. */
const reservedBytes = 512;
const statusEventBytes = 1 << 10;
const transferRetryMsMin = 50;
const transferRetryMsMax = 5_000;
/** Limit on the groups that one attempt compares, each in time proportional to its keys. */
const transferCandidatesMax = 16;

export class SharedWatches {
  readonly #options: SharingOptions;
  readonly #sets = new Map<string, GroupSet>();

  constructor(options: SharingOptions) {
    this.#options = options;
  }

  /** Throws if the cursor is invalid. The watch starts at the first `take`. */
  subscribe(target: WatchTarget, cursor: unknown): Subscriber {
    const { host, bucket, selection, changesOnly } = target;
    const cursors = new WatchCursors(bucket, selection);
    const position = cursor === undefined ? undefined : cursors.format(cursors.parse(cursor));
    const name = `${cursors.identity} ${changesOnly} ${host.timeoutMs}`;
    return new Subscriber(this, name, target, position);
  }

  /** Returns a group whose watcher has not started. */
  groupFor(name: string, target: WatchTarget, position: string | undefined, lists: boolean): Group {
    const set = this.#sets.get(name) ?? {
      target,
      running: new Set(),
      forming: new Map(),
      lastStartAt: Number.NEGATIVE_INFINITY,
      onEmpty: () => this.#sets.delete(name),
    };
    this.#sets.set(name, set);
    const start = `${position} ${lists}`;
    const group = set.forming.get(start) ?? new Group(set, this.#options, start, position, lists);
    set.forming.set(start, group);
    return group;
  }
}

export class Subscriber {
  listener: SubscriberListener | undefined;
  /** The offset of the next event in the group's buffer. */
  offset = 0;
  readonly #watches: SharedWatches;
  readonly #name: string;
  #target: WatchTarget;
  #group: Group | undefined;
  #transfer: Transfer | undefined;
  /** The position while the subscriber has no group. */
  #savedPosition: string | undefined;
  #status: SharedEvent["type"] | undefined;
  /** True from a `reset` until `ready`. */
  #isListing = false;
  #failure: { readonly error: unknown } | undefined;

  constructor(
    watches: SharedWatches,
    name: string,
    target: WatchTarget,
    position: string | undefined,
  ) {
    this.#watches = watches;
    this.#name = name;
    this.#target = target;
    this.#savedPosition = position;
  }

  /** Covers only the events that `take` has returned. */
  get cursor(): string | undefined {
    return this.#isListing ? undefined : this.#position;
  }

  /** Returns the next event, or undefined if there is none yet. Throws if the watch has failed. */
  take(): SharedEvent | undefined {
    if (this.#failure !== undefined) throw this.#failure.error;
    const group = this.#group ?? this.#start();
    for (;;) {
      const buffered = group.take(this);
      if (buffered === undefined) return undefined;
      const { event, read } = buffered;
      const offset = this.offset++;
      if (read === undefined ? this.#setStatus(event) : isNewState(read, offset, this.#transfer))
        return event;
    }
  }

  /** Frees everything but the position, from which a later `take` resumes. */
  leave(): void {
    this.#savedPosition = this.#position;
    this.#group?.remove(this);
    [this.#group, this.#transfer] = [undefined, undefined];
  }

  moveTo(group: Group, transfer: Transfer | undefined): void {
    this.#group?.remove(this);
    [this.#group, this.#transfer, this.#savedPosition] = [group, transfer, undefined];
    this.#target = group.target;
    group.add(this);
  }

  fail(error: unknown): void {
    this.leave();
    this.#failure = { error };
    this.listener?.onReadable();
  }

  get #position(): string | undefined {
    if (this.#group === undefined) return this.#savedPosition;
    const { position, completedRound } = this.#group.progressAt(this.offset);
    const transfer = this.#transfer;
    return transfer !== undefined && completedRound < transfer.round ? transfer.cursor : position;
  }

  #start(): Group {
    const position = this.#savedPosition;
    const lists = this.#isListing && position !== undefined;
    const group = this.#watches.groupFor(this.#name, this.#target, position, lists);
    this.moveTo(group, undefined);
    group.scheduleStart();
    return group;
  }

  /** Returns false if the event repeats the status, as after a slow subscriber has resumed. */
  #setStatus({ type }: SharedEvent): boolean {
    if (type === "reset") this.#transfer = undefined;
    else if (type === this.#status) return false;
    if (type !== "stale") this.#isListing = type === "reset";
    this.#status = type;
    return true;
  }
}

class Group {
  readonly feed: ClusterFeed;
  readonly watcher: Watcher<WatchedRead, void>;
  hasListed = false;
  readonly #set: GroupSet;
  readonly #start: string;
  readonly #budget: WatchBudget;
  readonly #batchBytes: number;
  readonly #buffer: EventBuffer<BufferedEvent>;
  readonly #subscribers = new Set<Subscriber>();
  /** The subscribers whose last `take` found no event. */
  readonly #waiting = new Set<Subscriber>();
  #isRunning = false;
  #isPulling = false;
  #isReady = false;
  /** A group that has received subscribers keeps them, because each can have only one transfer. */
  #transferState: "due" | "scheduled" | "never" = "due";
  #transferRetryMs = transferRetryMsMin;
  #cancelTimer: (() => void) | undefined;

  constructor(
    set: GroupSet,
    { budget = newWatchBudget(), batchBytes }: SharingOptions,
    start: string,
    position: string | undefined,
    listsAtStart: boolean,
  ) {
    const { host, bucket, selection, changesOnly } = set.target;
    this.#set = set;
    this.#start = start;
    this.#budget = budget;
    this.#batchBytes = batchBytes;
    // Without batches, the buffer holds only the events of slow subscribers, which must not stop reads.
    this.#buffer = new EventBuffer(batchBytes > 0 ? budget : newWatchBudget());
    this.feed = new ClusterFeed(host, bucket, selection, position, budget);
    this.watcher = new Watcher({
      feed: this.feed,
      selection,
      changesOnly,
      listsAtStart,
      budget,
      decode: (event, read) => this.#append(event, read),
      onStart: () => () => {},
    });
  }

  get target(): WatchTarget {
    return this.#set.target;
  }

  scheduleStart(): void {
    const { clock } = this.feed;
    const delayMs = this.#set.lastStartAt + startIntervalMs - clock.elapsed();
    if (delayMs > 0) this.#cancelTimer ??= clock.setTimer(delayMs, () => this.#run());
    else if (this.#cancelTimer === undefined) this.#run();
  }

  add(subscriber: Subscriber): void {
    subscriber.offset = this.#buffer.head;
    this.#subscribers.add(subscriber);
    this.#waiting.add(subscriber);
  }

  remove(subscriber: Subscriber): void {
    this.#buffer.releaseFrom(subscriber.offset);
    this.#subscribers.delete(subscriber);
    this.#waiting.delete(subscriber);
    if (this.#subscribers.size > 0) return;
    const { running, forming, onEmpty } = this.#set;
    if (!running.delete(this)) forming.delete(this.#start);
    if (running.size + forming.size === 0) onEmpty();
    this.#isRunning = false;
    this.#cancelTimer?.();
    void this.watcher.return();
  }

  take(subscriber: Subscriber): BufferedEvent | undefined {
    const buffered = this.#buffer.take(subscriber.offset);
    if (buffered !== undefined) return buffered;
    this.#waiting.add(subscriber);
    this.#pull();
    this.#scheduleTransfer();
    return undefined;
  }

  progressAt(offset: number): Progress {
    const { watcher } = this;
    return (
      this.#buffer.at(offset) ?? {
        position: watcher.cursor,
        completedRound: watcher.completedRound,
      }
    );
  }

  #run(): void {
    const { running, forming } = this.#set;
    forming.delete(this.#start);
    running.add(this);
    this.#set.lastStartAt = this.feed.clock.elapsed();
    this.#isRunning = true;
    const [oldest = this] = running;
    if (oldest !== this) for (const { feed } of [oldest, this]) feed.keepHistory();
    this.#pull();
  }

  #pull(): void {
    if (!this.#isRunning || this.#isPulling) return;
    const allowedBytes = Math.max(this.#budget.aheadBytes, reservedBytes * this.#subscribers.size);
    const hasRoom = this.#buffer.aheadBytes < Math.min(this.#batchBytes, allowedBytes);
    if (!hasRoom && this.#waiting.size === 0) return;
    this.#isPulling = true;
    this.watcher.next().then(
      () => this.#onPulled(),
      (error: unknown) => {
        for (const subscriber of this.#subscribers) subscriber.fail(error);
      },
    );
  }

  /** Runs when the watcher counts the event as delivered, so its cursor never passes the buffer. */
  #append(event: SharedEvent, read: KeyRead | undefined): void {
    if (read === undefined) this.#isReady = event.type === "ready";
    if (event.type === "reset") this.hasListed = !this.target.changesOnly;
    const position = event.type === "reset" ? undefined : this.feed.cursor;
    const buffered = { event, read, position, completedRound: this.watcher.completedRound };
    this.#buffer.append(buffered, read?.bytes ?? statusEventBytes, this.#subscribers.size);
  }

  #onPulled(): void {
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    for (const { listener } of waiting) listener?.onReadable();
    this.#removeSlowSubscribers();
    this.#isPulling = false;
    this.#pull();
  }

  #removeSlowSubscribers(): void {
    while (this.#buffer.lagBytes > (this.#budget.aheadBytes > 0 ? lagBytesMax : lagBytesMax / 4)) {
      const { first } = this.#buffer;
      for (const subscriber of this.#subscribers)
        if (subscriber.offset === first) subscriber.leave();
    }
  }

  get #isCurrent(): boolean {
    return this.#isReady && this.watcher.isIdle;
  }

  /** The microtask lets the other subscribers take their events, so that they move together. */
  #scheduleTransfer(): void {
    if (this.#transferState !== "due" || !this.#isReady || this.#set.running.size < 2) return;
    this.#transferState = "scheduled";
    queueMicrotask(() => {
      if (this.#transferState === "never" || !this.#isRunning) return;
      const { head } = this.#buffer;
      const moving = this.#isCurrent ? [...this.#waiting].filter((one) => one.offset === head) : [];
      if (moving.length === 0 || this.#transfer(moving)) this.#transferState = "due";
      else this.#retryTransferLater();
    });
  }

  #transfer(moving: readonly Subscriber[]): boolean {
    let left = transferCandidatesMax;
    for (const other of this.#set.running) {
      if (other === this || !other.#isCurrent) continue;
      if (left-- === 0) break;
      const transfer = startTransfer(this, other);
      if (transfer === undefined) continue;
      other.#transferState = "never";
      other.#cancelTimer?.();
      for (const subscriber of moving) subscriber.moveTo(other, transfer);
      return true;
    }
    return false;
  }

  #retryTransferLater(): void {
    this.#cancelTimer = this.feed.clock.setTimer(this.#transferRetryMs, () => {
      this.#transferState = "due";
      this.#scheduleTransfer();
    });
    this.#transferRetryMs = Math.min(transferRetryMsMax, 2 * this.#transferRetryMs);
  }
}
