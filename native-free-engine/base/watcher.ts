/**
 * Turns reports of changed keys into the events of a watch, for the engine, the client and HTTP. A
 * feed reports only keys, and the watcher reads each one. It reads a key once at a time, and again
 * if the key was reported meanwhile, so the last event of a key follows its last report.
 *
 * A read can miss the replica that reported a key. For example, in a network partition, owner 4 reports
 * a new key, and the read reaches only owners 1 and 2. An absent key is therefore an event only if a
 * report says that the key may have lost its value. Otherwise the watcher waits for the next report.
 */

import { hash as digest } from "node:crypto";
import {
  asRemovals,
  type ChangeKind,
  changeKinds,
  combineKinds,
  type KeyChange,
  type KeySelection,
} from "./change-log.ts";
import {
  type Delivered,
  DeliveredKeys,
  type WatchBudget,
  type WatchClock,
} from "./delivered-keys.ts";
import { iteratedTwiceError, loopRemedy, refuseArrayUse } from "./listings.ts";
import { queueMicrotask } from "./real-timers.ts";
import { skippedEvent } from "./skipped-keys.ts";

/** The result of reading a key that has a value. */
export interface KeyState<State> {
  readonly state: State;
  readonly values: readonly Uint8Array[];
  /** Whatever else distinguishes this state from the key's others, such as its version. */
  readonly metadata: string;
  /** The first time at which one of the values expires, or 0 for never. */
  readonly changesAt: number;
}

/** Undefined if the key is absent, or `no-record` if the read also found no tombstone or expired value. */
export type ReadResult<State> = KeyState<State> | undefined | "no-record";

export type WatcherEvent<State> =
  | { readonly type: "reset" | "ready" }
  | { readonly type: "stale"; readonly code: string }
  | { readonly type: "put"; readonly key: string; readonly state: State }
  | { readonly type: "delete"; readonly key: string };

/** The read behind a `put` or `delete`. */
export interface KeyRead {
  readonly key: string;
  readonly hash: string;
  /** The watcher's round when the read started. */
  readonly round: number;
  /** The key's last event, if the watcher remembers it. */
  readonly previous: Pick<Delivered, "hash" | "round"> | undefined;
  /** The estimated memory of the event. */
  readonly bytes: number;
}

/** What a feed tells its watcher. */
export interface ChangeSink {
  /** False while the feed must not report more keys. The watcher then calls `resume`. */
  hasRoom(): boolean;
  /** Changes may have been missed. `begin` must follow. */
  reset(): void;
  /** The feed reports every change from now on, so the current state can be listed. */
  begin(): void;
  /** Calls `commit` once these keys, and all that were reported earlier, are delivered. */
  report(changes: Iterable<KeyChange>, commit?: () => void): void;
  /** The feed has reported its backlog. */
  caughtUp(): void;
  /** The feed cannot report changes. `caughtUp` follows when it can. */
  stale(code: string): void;
  fail(error: unknown): void;
}

export interface ListedKeys<State> {
  readonly keys: readonly string[];
  readonly next: string | undefined;
  /** The states that the listing has read as `read` would, by the index of their keys. Each saves a read. */
  readonly states?: readonly (ListedState<State> | undefined)[] | undefined;
}

export interface ListedState<State> {
  readonly state: State;
  /** The size of its values. */
  readonly bytes: number;
}

export interface ChangeFeed<State> {
  readonly clock: WatchClock;
  /** The position of the last commit. */
  readonly cursor?: string | undefined;
  start(sink: ChangeSink): void;
  resume(): void;
  /** Lists the selected keys after `after`, including any that may have been deleted. */
  list(after: string | undefined): Promise<ListedKeys<State>>;
  /** `listed` is the key's state in the listing. The watcher reads the key again after any later report. */
  read(key: string, listed?: State): Promise<ReadResult<State>>;
  /** Returns the code of an error after which a retry can succeed, and otherwise undefined. */
  transientCodeOf(error: unknown): string | undefined;
  close(): void;
}

export interface WatcherOptions<State, Event> {
  readonly feed: ChangeFeed<State>;
  readonly selection: KeySelection;
  readonly changesOnly: boolean;
  /** Lists the keys although the feed resumes, to complete an interrupted listing. */
  readonly listsAtStart?: boolean;
  /** Default: a budget of its own. */
  readonly budget?: WatchBudget | undefined;
  /** Converts an event for the consumer. An error ends the watch. */
  decode(event: WatcherEvent<State>, read: KeyRead | undefined): Event | typeof skippedEvent;
  /** Called at the first `next`. Returns a function to call at the end. */
  onStart(watcher: { fail(error: unknown): void }): () => void;
}

/** Keys that were reported together. Groups complete in order. */
interface Group {
  pendingCount: number;
  commit: (() => void) | undefined;
}

interface PendingKey<State> {
  readonly key: string;
  readonly group: Group;
  /** True if the listing named the key before any report did. */
  readonly isListed: boolean;
  /** Combines all the reports. A key that only the listing has named counts as having a value. */
  kind: ChangeKind;
  /** Also true while the key has `listed`, whose read began with the request of its page. */
  isReading: boolean;
  listed: (ListedState<State> & { readonly round: number }) | undefined;
  /** The group of a report that arrived during the read. */
  nextGroup: Group | undefined;
  firstReadAt: number | undefined;
}

interface ListingPage {
  readonly after: string | undefined;
  state: "due" | "running" | "failed";
  firstTryAt?: number;
  /** The keys that were reported while the page was requested. Their listed states may be outdated. */
  reportedKeys?: Set<string> | undefined;
}

interface QueuedEvent<State> {
  readonly event: WatcherEvent<State>;
  readonly group: Group | undefined;
  readonly read: KeyRead | undefined;
}

/** The feed pauses above this many keys and groups, and the consumer then falls behind in the log. */
const pendingMax = 4_096;
/**
 * The listing pauses above this many of its own pending keys. Reported keys do not count, so writes cannot
 * stop a listing. The rest of `pendingMax` stays free for reports, so a long listing does not outlast the log.
 */
const listedPendingMax = pendingMax / 4;
/** It also pauses while the states that it has read, and the watcher has not taken, exceed this size. */
const listedBytesMax = 256 << 10;
export const watchReadsMax = 256;
/** Limit on the queued events and the expected results of running reads. */
const aheadBytesMax = 4 << 20;
const eventOverheadBytes = 1 << 10;
const initialValueBytes = 256 << 10;
const retryMs = 500;
/** A watch is stale once a read or listing has failed for this long. */
export const staleAfterMs = 4_000;
export const absentHash = "";

export function newWatchBudget(): WatchBudget {
  return { keyBytes: 64 << 20, aheadBytes: aheadBytesMax, reads: watchReadsMax };
}

export class Watcher<State, Event> implements AsyncIterableIterator<Event, undefined> {
  readonly #options: WatcherOptions<State, Event>;
  readonly #feed: ChangeFeed<State>;
  readonly #budget: WatchBudget;
  readonly #delivered: DeliveredKeys;
  readonly #pending = new Map<string, PendingKey<State>>();
  #unread: PendingKey<State>[] = [];
  #failed: PendingKey<State>[] = [];
  #groups: Group[] = [];
  #events: QueuedEvent<State>[] = [];
  /** The `next` calls that wait for an event. */
  readonly #consumers: ((result: IteratorResult<Event, undefined> | Promise<never>) => void)[] = [];
  #listing: ListingPage | undefined;
  #listedPendingCount = 0;
  #listedBytes = 0;
  #readCount = 0;
  #aheadBytes = 0;
  #expectedBytes = initialValueBytes;
  /** Increases with each reset, so that the results of earlier reads are ignored. */
  #generation = 0;
  #round = 0;
  #completedRound = 0;
  #isCaughtUp = false;
  #isStale = false;
  #owesReady = true;
  /** The group at whose completion `ready` is due. */
  #readyGroup: Group | undefined;
  /** False from a `reset` until its `ready` is yielded. */
  #hasCursor = true;
  #isScheduled = false;
  #cancelRetry: (() => void) | undefined;
  #onEnd: (() => void) | undefined;
  #hasEnded = false;
  /** An error that no `next` call has received yet. */
  #failure: { readonly error: unknown } | undefined;

  constructor(options: WatcherOptions<State, Event>) {
    this.#options = options;
    this.#feed = options.feed;
    this.#budget = options.budget ?? newWatchBudget();
    this.#delivered = new DeliveredKeys({
      budget: this.#budget,
      clock: this.#feed.clock,
      onExpired: (key) => this.#onExpired(key),
    });
  }

  get cursor(): string | undefined {
    return this.#hasCursor ? this.#feed.cursor : undefined;
  }

  /** True while a consumer waits, so that no event is queued. */
  get isIdle(): boolean {
    return this.#consumers.length > 0;
  }

  get delivered(): DeliveredKeys["byKey"] {
    return this.#delivered.byKey;
  }

  /** The keys that are reported, but whose read has not finished. */
  get pendingChanges(): KeyChange[] {
    return Array.from(this.#pending, ([key, { kind }]) => [key, kind]);
  }

  /** The last round whose keys are delivered. */
  get completedRound(): number {
    return this.#completedRound;
  }

  /**
   * Reads the keys again, and returns the number of a new round. A key's first read in a round is an
   * event even if its state is unchanged, because a new subscriber may lack that state.
   */
  startRound(changes: Iterable<KeyChange>): number {
    const round = ++this.#round;
    const commit = (): void => {
      this.#completedRound = round;
    };
    this.#report(changes, commit, false);
    return round;
  }

  next(): Promise<IteratorResult<Event, undefined>> {
    if (this.#onEnd === undefined && !this.#hasEnded) this.#start();
    const failure = this.#failure;
    this.#failure = undefined;
    if (failure !== undefined) return Promise.reject(failure.error);
    if (this.#hasEnded) return Promise.resolve({ done: true, value: undefined });
    return new Promise((resolve) => {
      this.#consumers.push(resolve);
      this.#deliver();
      this.#schedule();
    });
  }

  /** Ends the watch. A waiting `next` resolves with `done`. */
  async return(): Promise<IteratorResult<Event, undefined>> {
    this.#failure = undefined;
    this.#end();
    return { done: true, value: undefined };
  }

  [Symbol.asyncIterator](): this {
    const isExhausted = this.#hasEnded && this.#onEnd !== undefined && this.#failure === undefined;
    // Only `next` fails, because cleanup code gets an iterator to call `return`.
    if (isExhausted) this.#failure = { error: iteratedTwiceError("watch") };
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  #start(): void {
    const fail = (error: unknown): void => this.#fail(error);
    try {
      this.#onEnd = this.#options.onStart({ fail });
      this.#feed.start({
        hasRoom: () => this.#hasRoom,
        reset: () => this.#reset(),
        begin: () => this.#begin(),
        report: (changes, commit) => this.#report(changes, commit, false),
        caughtUp: () => {
          this.#isCaughtUp = true;
          this.#schedule();
        },
        stale: (code) => {
          this.#isCaughtUp = false;
          this.#markStale(code);
        },
        fail,
      });
      if (this.#options.listsAtStart) this.#begin();
    } catch (error) {
      fail(error);
    }
  }

  #fail(error: unknown): void {
    if (this.#hasEnded) return;
    const consumer = this.#consumers.shift();
    if (consumer === undefined) this.#failure = { error };
    else consumer(Promise.reject(error));
    this.#end();
  }

  #end(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#clear();
    this.#feed.close();
    this.#onEnd?.();
    for (const consumer of this.#consumers.splice(0)) consumer({ done: true, value: undefined });
  }

  #clear(): void {
    this.#generation += 1;
    this.#pending.clear();
    this.#delivered.clear();
    [this.#unread, this.#failed, this.#groups, this.#events] = [[], [], [], []];
    this.#listing = undefined;
    this.#listedPendingCount = 0;
    this.#listedBytes = 0;
    this.#readyGroup = undefined;
    this.#addReads(-this.#readCount);
    this.#addAheadBytes(-this.#aheadBytes);
    this.#cancelRetry?.();
    this.#cancelRetry = undefined;
  }

  #reset(): void {
    this.#clear();
    this.#hasCursor = false;
    this.#isCaughtUp = false;
    this.#isStale = false;
    this.#owesReady = true;
    this.#emit({ type: "reset" });
  }

  #begin(): void {
    const { selection, changesOnly } = this.#options;
    // An outage has separated the reset from the first positions, and no listing covers that time.
    if (changesOnly && this.#isStale) this.#reset();
    if (changesOnly) return;
    if (selection.keys === undefined) this.#listing = { after: undefined, state: "due" };
    else this.#report(asRemovals(selection.keys), undefined, false);
    this.#schedule();
  }

  #markStale(code: string): void {
    this.#owesReady = true;
    this.#readyGroup = undefined;
    if (!this.#isStale) this.#emit({ type: "stale", code });
    this.#isStale = true;
    this.#schedule();
  }

  get #hasRoom(): boolean {
    return this.#pending.size + this.#groups.length < pendingMax;
  }

  /** The timer fires again while the key has its value, so a pending read needs no second report. */
  #onExpired(key: string): void {
    if (!this.#pending.has(key)) this.#report(asRemovals([key]), undefined, false);
  }

  #report(changes: Iterable<KeyChange>, commit: Group["commit"], isListed: boolean): void {
    const group = { pendingCount: 0, commit };
    this.#groups.push(group);
    for (const [key, kind] of changes) {
      const pending = this.#pending.get(key);
      if (!isListed) this.#listing?.reportedKeys?.add(key);
      if (pending === undefined) this.#enqueue(key, group, kind, isListed);
      else if (isListed) continue;
      else {
        pending.kind = combineKinds(pending.kind, kind);
        // A read that has not started covers this report too, and its group completes first.
        if (!pending.isReading || pending.nextGroup !== undefined) continue;
        pending.nextGroup = group;
      }
      group.pendingCount += 1;
    }
    this.#schedule();
  }

  #enqueue(key: string, group: Group, kind: ChangeKind, isListed: boolean): void {
    const pending: PendingKey<State> = {
      key,
      group,
      isListed,
      kind,
      isReading: false,
      listed: undefined,
      nextGroup: undefined,
      firstReadAt: undefined,
    };
    if (isListed) this.#listedPendingCount += 1;
    this.#pending.set(key, pending);
    this.#unread.push(pending);
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    queueMicrotask(() => {
      this.#isScheduled = false;
      if (!this.#hasEnded) this.#advance();
    });
  }

  #advance(): void {
    if (this.#owesReady && this.#isCaughtUp && this.#listing === undefined) {
      this.#owesReady = false;
      this.#readyGroup = { pendingCount: 0, commit: undefined };
      this.#groups.push(this.#readyGroup);
    }
    this.#completeGroups();
    let started = 0;
    while (started < this.#unread.length && this.#mayRead)
      void this.#read(this.#unread[started++]!);
    if (started > 0) this.#unread = this.#unread.slice(started);
    const mayList =
      this.#listedPendingCount < listedPendingMax && this.#listedBytes <= listedBytesMax;
    if (this.#listing?.state === "due" && mayList) void this.#list();
    if (this.#hasRoom) this.#feed.resume();
  }

  #completeGroups(): void {
    while (this.#groups[0]?.pendingCount === 0) {
      const group = this.#groups.shift()!;
      group.commit?.();
      if (group !== this.#readyGroup) continue;
      this.#isStale = false;
      this.#emit({ type: "ready" });
    }
  }

  /** A waiting consumer always gets one read, so that it does not depend on other watchers. */
  get #mayRead(): boolean {
    if (this.#readCount === 0 && this.#consumers.length > 0) return true;
    const hasBudget = this.#aheadBytes < aheadBytesMax && this.#budget.aheadBytes > 0;
    return hasBudget && this.#budget.reads > 0;
  }

  #addReads(count: number): void {
    this.#readCount += count;
    this.#budget.reads -= count;
  }

  #addAheadBytes(bytes: number): void {
    this.#aheadBytes += bytes;
    this.#budget.aheadBytes -= bytes;
  }

  async #read(pending: PendingKey<State>): Promise<void> {
    const [generation, round, reservedBytes] = [this.#generation, this.#round, this.#expectedBytes];
    const { listed } = pending;
    pending.listed = undefined;
    this.#listedBytes -= listed?.bytes ?? 0;
    pending.isReading = true;
    pending.firstReadAt ??= this.#feed.clock.elapsed();
    this.#addReads(1);
    this.#addAheadBytes(reservedBytes);
    let state: ReadResult<State>;
    let failure: { readonly error: unknown } | undefined;
    try {
      state = await this.#feed.read(
        pending.key,
        listed?.round === round ? listed.state : undefined,
      );
    } catch (error) {
      failure = { error };
    }
    if (generation !== this.#generation) return;
    pending.isReading = false;
    this.#addReads(-1);
    this.#addAheadBytes(-reservedBytes);
    if (failure === undefined) this.#onRead(pending, round, state);
    else {
      this.#failed.push(pending);
      this.#retryLater(failure.error, pending.firstReadAt);
    }
    this.#schedule();
  }

  #onRead(pending: PendingKey<State>, round: number, result: ReadResult<State>): void {
    const { key, group, nextGroup, kind } = pending;
    const read = result === "no-record" ? undefined : result;
    let bytes = eventOverheadBytes + key.length;
    for (const value of read?.values ?? []) bytes += value.length;
    this.#expectedBytes = Math.max(bytes, Math.floor(0.75 * this.#expectedBytes));
    // The values were larger than expected. Read this one again when the consumer has caught up.
    if (this.#events.length > 0 && this.#aheadBytes > 2 * aheadBytesMax) {
      this.#unread.push(pending);
      return;
    }
    if (pending.isListed) this.#listedPendingCount -= 1;
    if (nextGroup === undefined) this.#pending.delete(key);
    else this.#enqueue(key, nextGroup, kind, false);
    const hash = read === undefined ? absentHash : hashOf(read);
    const previous = this.delivered.get(key);
    const isRepeat = hash === previous?.hash && round === previous.round;
    if (isRepeat || hasMissedValue(result, kind)) {
      group.pendingCount -= 1;
      return;
    }
    this.#delivered.remember(key, hash, round, read?.changesAt ?? 0);
    const event: WatcherEvent<State> =
      read === undefined ? { type: "delete", key } : { type: "put", key, state: read.state };
    this.#emit(event, group, { key, hash, round, previous, bytes });
  }

  async #list(): Promise<void> {
    const listing = this.#listing!;
    listing.state = "running";
    listing.firstTryAt ??= this.#feed.clock.elapsed();
    listing.reportedKeys = new Set();
    const round = this.#round;
    try {
      const { keys, next, states = [] } = await this.#feed.list(listing.after);
      if (this.#listing !== listing) return;
      this.#listing = next === undefined ? undefined : { after: next, state: "due" };
      this.#report(
        keys.filter((key) => !this.#hasDeliveredValue(key)).map((key) => [key, changeKinds.value]),
        undefined,
        true,
      );
      states.forEach((state, index) => {
        const pending = this.#pending.get(keys[index]!);
        if (!state || !pending?.isListed || listing.reportedKeys!.has(pending.key)) return;
        pending.listed = { ...state, round };
        pending.isReading = true;
        this.#listedBytes += state.bytes;
      });
    } catch (error) {
      if (this.#listing !== listing) return;
      listing.state = "failed";
      listing.reportedKeys = undefined;
      this.#retryLater(error, listing.firstTryAt);
    }
  }

  /** The listing skips such a key, whose later changes the feed reports. It so overtakes a writer of new keys. */
  #hasDeliveredValue(key: string): boolean {
    const last = this.delivered.get(key);
    return last?.round === this.#round && last.hash !== absentHash;
  }

  #retryLater(error: unknown, failingSince: number): void {
    const code = this.#feed.transientCodeOf(error);
    if (code === undefined) {
      this.#fail(error);
      return;
    }
    if (this.#feed.clock.elapsed() - failingSince >= staleAfterMs && !this.#isStale)
      this.#markStale(code);
    this.#cancelRetry ??= this.#feed.clock.setTimer(retryMs, () => {
      this.#cancelRetry = undefined;
      this.#unread = this.#unread.concat(this.#failed.splice(0));
      if (this.#listing?.state === "failed") this.#listing.state = "due";
      this.#schedule();
    });
  }

  #emit(event: WatcherEvent<State>, group?: Group, read?: KeyRead): void {
    this.#events.push({ event, group, read });
    this.#addAheadBytes(read?.bytes ?? 0);
    this.#deliver();
  }

  #deliver(): void {
    while (this.#consumers.length > 0 && this.#events.length > 0) {
      const { event, group, read } = this.#events.shift()!;
      this.#addAheadBytes(-(read?.bytes ?? 0));
      let value: Event | typeof skippedEvent;
      try {
        value = this.#options.decode(event, read);
      } catch (error) {
        this.#fail(error);
        return;
      }
      if (event.type === "ready") this.#hasCursor = true;
      if (group !== undefined) group.pendingCount -= 1;
      if (value === skippedEvent) this.#schedule();
      else this.#consumers.shift()!({ done: false, value });
    }
  }
}

refuseArrayUse(Watcher.prototype, "watch", loopRemedy);

/** Whether the read found the key absent, although no report says that its value can be gone. */
function hasMissedValue(result: ReadResult<unknown>, kind: ChangeKind): boolean {
  if (kind === changeKinds.value) return result === undefined || result === "no-record";
  return kind === changeKinds.expiringValue && result === "no-record";
}

function hashOf({ values, metadata }: KeyState<unknown>): string {
  const header = Buffer.from(`${metadata} ${values.map(({ length }) => length)} `);
  return digest("sha256", Buffer.concat([header, ...values]), "binary");
}
