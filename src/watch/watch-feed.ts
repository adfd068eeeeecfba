/**
 * Feeds a watcher from the change logs of a cluster. It follows every owner of the watched keys in
 * one data centre. An owner is a source of a partition if it has owned it, and been followed without
 * a gap, since before the listing. The watch resets unless a majority of the owners are sources.
 *
 * Every source eventually stores a key's final state. The last to do so reports it, or had it before
 * the listing. The read or listing that follows asks a majority, which includes a source.
 */

import {
  changeKinds,
  fromLatin1,
  type KeyChange,
  type KeySelection,
  toLatin1,
} from "../../native-free-engine/base/change-log.ts";
import type { WatchBudget, WatchClock } from "../../native-free-engine/base/delivered-keys.ts";
import {
  clearTimeout,
  dateNow,
  performance,
  setTimeout,
} from "../../native-free-engine/base/real-timers.ts";
import {
  type ChangeFeed,
  type ChangeSink,
  type ListedState,
  type ReadResult,
  staleAfterMs,
} from "../../native-free-engine/base/watcher.ts";
import { ClusterError, isClusterCode, isClusterError } from "../errors.ts";
import type { Failed } from "../model/base/failure.ts";
import type { NodeId, Partition } from "../model/base/ids.ts";
import { keyOf, partitionOf } from "../model/base/key.ts";
import { keyRangeOf } from "../model/base/key-range.ts";
import { pageKeysMax } from "../model/base/limits.ts";
import { rowPrefixOf } from "../model/base/rows.ts";
import { type LogPosition, pollReplyMs } from "../model/base/watch-poll.ts";
import { consistentBucketsOf, majorityOf } from "../model/ring/consistent-buckets.ts";
import type { RingState } from "../model/ring/ring-state.ts";
import { dcToFollow, ownersIn } from "../model/ring/watched-owners.ts";
import { isConsistentContext } from "../model/versions/ballots.ts";
import { payloadBytesOf } from "../model/versions/versions.ts";
import { decodeUnverifiedContext } from "../protocol/codec/signed-context.ts";
import type { CommandOf, PageEntry, Result, ResultOf } from "../protocol/commands.ts";
import { foundOfEntry, hasViews } from "../protocol/view-entries.ts";
import { WatchCursors, type WatchPosition } from "./watch-cursor.ts";
import { Follower, type FollowerDeps } from "./watch-follower.ts";
import { PollHistory } from "./watch-history.ts";
import { ReportedStates, type WatchedRead } from "./watch-states.ts";

/** The client or node through which a watch reaches the cluster. */
export interface WatchHost {
  ring(): RingState;
  localDc(): string;
  /** Calls `answer` once, and never synchronously. Returns a function that abandons the poll. */
  poll(command: CommandOf<"changes">, answer: (result: Result) => void): () => void;
  get(command: CommandOf<"get">): Promise<WatchedRead>;
  list(command: CommandOf<"range">): Promise<ResultOf<"page">>;
  readonly timeoutMs: number;
}

/** Errors that no retry can cure. */
export const permanentCodes: ReadonlySet<string> = new Set([
  "AUTH_FAILED",
  "AUTH_REQUIRED",
  "BUCKET_UNKNOWN",
  "DATA_DIR_INVALID",
  "FORBIDDEN",
  "INVALID_ARGUMENT",
  "KEY_EMPTY",
  "KEY_TOO_LARGE",
  "PROTOCOL_UNSUPPORTED",
  "TLS_FAILED",
]);
/** How long a start waits for the remaining owners once a majority has replied. */
const straggleMs = 1_000;
/** The interval between retries while some key lacks a majority. */
const outageRetryMs = 1_000;

const realClock: WatchClock = {
  now: () => dateNow(),
  elapsed: () => performance.now(),
  setTimer(ms, task) {
    const timer = setTimeout(task, ms);
    return () => clearTimeout(timer);
  },
};

/** What a majority of the owners of every watched partition are. */
interface Coverage {
  hasSources: boolean;
  isReachable: boolean;
  /** Owners that have replied, and have not failed since. */
  hasReplies: boolean;
  hasSourceReplies: boolean;
  /** True if any source has more changes. */
  hasBacklog: boolean;
}

export class ClusterFeed implements ChangeFeed<WatchedRead> {
  readonly clock = realClock;
  readonly #host: WatchHost;
  readonly #bucket: string;
  readonly #selection: KeySelection;
  readonly #cursors: WatchCursors;
  readonly #id = randomId();
  readonly #followers = new Map<NodeId, Follower>();
  readonly #followerDeps: FollowerDeps;
  readonly #states: ReportedStates;
  #sink!: ChangeSink;
  #dc = "";
  #epoch = 0;
  /** The positions up to which the sources' changes are delivered. */
  #sources = new Map<NodeId, LogPosition>();
  #cursor: string | undefined;
  /** `starting` takes the first positions. */
  #phase: "starting" | "following" | "closed" = "starting";
  #startedAt = 0;
  /** True from a start until its `reset` event, which waits for the positions. */
  #owesReset = true;
  /** Set while the watch owes the `reset` for a move to another data centre. */
  #dcChange: PromiseWithResolvers<void> | undefined;
  /** False until the first event. Only until then does OVERLOADED end the watch. */
  #hasBegun = false;
  #isCaughtUp = false;
  /** The ring of the last evaluation. */
  #ring: RingState | undefined;
  #ownersOf: ((partition: Partition) => readonly NodeId[]) | undefined;
  #partitions: readonly Partition[] | undefined;
  /** Since when some key has lacked a majority of reachable owners. */
  #outageSince: number | undefined;
  /** Since when `ready` has waited for a source, although a majority of the owners have replied. */
  #sourceMissingSince: number | undefined;
  #lastFailureCode = "QUORUM_UNAVAILABLE";
  #history: PollHistory | undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(
    host: WatchHost,
    bucket: string,
    selection: KeySelection,
    cursor: unknown,
    budget: WatchBudget,
  ) {
    this.#host = host;
    this.#bucket = bucket;
    this.#selection = selection;
    this.#cursors = new WatchCursors(bucket, selection);
    if (cursor !== undefined) this.#restore(this.#cursors.parse(cursor));
    this.#states = new ReportedStates({
      budget,
      clock: this.clock,
      report: (changes, commit) => this.#sink.report(changes, commit),
      partitionOf: (key) => this.#partitionOf(key, this.#ring!),
      ownersOf: (partition) => this.#ownersOf!(partition),
      isFailed: (node) => this.#followers.get(node)?.status === "failed",
    });
    this.#followerDeps = {
      poll: (follower, mode, answer) => {
        follower.askedAt = this.#states.sequence;
        return host.poll(this.#pollOf(follower, mode), answer);
      },
      mayPoll: () => this.#phase === "starting" || (this.#sink.hasRoom() && this.#states.hasRoom),
      epoch: () => host.ring().epoch,
      onChanges: (follower, changes) => this.#onChanges(follower, changes),
      onFailure: (_, failure) => this.#onFailure(failure),
    };
  }

  get cursor(): string | undefined {
    if (this.#owesReset || this.#sources.size === 0) return undefined;
    this.#cursor ??= this.#cursors.format({
      dc: this.#dc,
      epoch: this.#epoch,
      sources: Array.from(this.#sources, ([node, position]) => ({ node, position })),
    });
    return this.#cursor;
  }

  start(sink: ChangeSink): void {
    this.#sink = sink;
    if (this.#phase === "starting") this.#takePositions();
    else this.#evaluate();
  }

  resume(): void {
    for (const follower of this.#followers.values()) follower.resume();
  }

  async list(after: string | undefined): ReturnType<ChangeFeed<WatchedRead>["list"]> {
    const prefix = fromLatin1(this.#selection.prefix ?? "");
    const range = keyRangeOf({ prefix, gt: after === undefined ? undefined : fromLatin1(after) });
    // A sole member's page shows each key as a get would, so the watch starts at the cost of one scan.
    const hasStates = hasViews(this.#host.ring(), this.#bucket);
    const { epoch } = this.#host.ring();
    const { entries, next } = await this.#host.list({
      kind: "range",
      bucket: this.#bucket,
      range,
      reverse: false,
      keysOnly: !hasStates,
      wantsContexts: hasStates,
      limit: pageKeysMax,
      watchDc: this.#dc,
      deadlineMs: this.#host.timeoutMs,
    });
    return {
      keys: entries.map(({ key }) => toLatin1(key.bytes)),
      next: next && toLatin1(next.bytes),
      states:
        hasStates && this.#host.ring().epoch === epoch ? entries.map(listedStateOf) : undefined,
    };
  }

  async read(key: string, listed?: WatchedRead): Promise<ReadResult<WatchedRead>> {
    // The new data centre may not have the states that the watch has shown yet.
    if (this.#dcChange !== undefined) await this.#dcChange.promise;
    const hasExpired = listed?.result.expiries?.some((at) => at > 0 && at <= this.clock.now());
    const get = () => (listed && !hasExpired ? Promise.resolve(listed) : this.get(key));
    const state = await this.#states.read(key, get);
    const { values, written, version, expiries = [] } = state.result;
    if (values.length === 0) return hasFoundRecord(state) ? undefined : "no-record";
    const metadata = `${version ?? written.map(({ time }) => time)} ${expiries}`;
    const expiring = expiries.filter((time) => time > 0);
    return { state, values, metadata, changesAt: expiring.length > 0 ? Math.min(...expiring) : 0 };
  }

  /** Reads the key from its owners. */
  get(key: string): Promise<WatchedRead> {
    return this.#host.get({
      kind: "get",
      key: keyOf(this.#bucket, fromLatin1(key)),
      r: undefined,
      strict: true,
      deadlineMs: this.#host.timeoutMs,
      trace: false,
      watermark: "unwanted",
      watchDc: this.#dc,
    });
  }

  transientCodeOf(error: unknown): string | undefined {
    // No replica can repair a damaged key that has only one owner.
    const hasSoleOwner = this.#ring?.owners.some(({ length }) => length === 1);
    if (hasSoleOwner && isClusterError(error, "CORRUPTION")) return undefined;
    return isClusterError(error) && !permanentCodes.has(error.code) ? error.code : undefined;
  }

  close(): void {
    this.#phase = "closed";
    clearTimeout(this.#timer);
    this.#dcChange?.resolve();
    this.#stopFollowers(true);
  }

  /** The keys that the sources have reported, but the watcher has not received yet. */
  get heldChanges(): KeyChange[] {
    return this.#states.heldChanges;
  }

  /** Makes every later result of `read` at least as new as the owners' current states. */
  startRound(): void {
    this.#states.startRound();
  }

  /** Lets `changesMissedBy` serve a feed that is a few polls behind. */
  keepHistory(): void {
    this.#history ??= new PollHistory();
  }

  /**
   * Returns the keys that this feed has reported beyond the positions of `other`. Returns undefined if
   * they are unknown, or if the feeds have different sources, so that a fault could reset only one.
   */
  changesMissedBy(other: ClusterFeed): KeyChange[] | undefined {
    if (!this.#isCaughtUp || !other.#isCaughtUp || this.#dc !== other.#dc) return undefined;
    if (this.#describeSources() !== other.#describeSources()) return undefined;
    const missed: KeyChange[][] = [];
    for (const [node, { position }] of this.#followers) {
      const from = other.#followers.get(node)?.position;
      if (from === undefined || from.log !== position?.log || from.offset >= position.offset)
        continue;
      const changes = this.#history?.changesAfter(node, from.offset);
      if (changes === undefined) return undefined;
      missed.push(changes);
    }
    return missed.flat();
  }

  #describeSources(): string {
    const describe = (node: NodeId): string => {
      const { position, hasReplied, epoch, excluded } = this.#followerOf(node);
      return `${node} ${position?.log} ${hasReplied ? `${epoch} ${excluded}` : this.#epoch}`;
    };
    return Array.from(this.#sources.keys(), describe).sort().join("\n");
  }

  #restore({ dc, epoch, sources }: WatchPosition): void {
    [this.#dc, this.#epoch, this.#phase, this.#owesReset] = [dc, epoch, "following", false];
    this.#sources = new Map(sources.map(({ node, position }) => [node, position]));
  }

  #takePositions(): void {
    const ring = this.#host.ring();
    const dc =
      consistentBucketsOf(ring).get(this.#bucket)?.home ?? dcToFollow(ring, this.#host.localDc());
    if (dc !== this.#dc && this.#owesReset) this.#dcChange ??= Promise.withResolvers();
    this.#dc = dc;
    this.#epoch = ring.epoch;
    this.#phase = "starting";
    this.#startedAt = performance.now();
    this.#sources = new Map();
    this.#cursor = undefined;
    this.#isCaughtUp = false;
    this.#sourceMissingSince = undefined;
    this.#stopFollowers(false);
    this.#evaluate();
  }

  #stopFollowers(endsWatch: boolean): void {
    for (const follower of this.#followers.values()) follower.stop(endsWatch);
    this.#followers.clear();
    this.#states.clear();
  }

  #pollOf({ node, position }: Follower, mode: CommandOf<"changes">["mode"]): CommandOf<"changes"> {
    const { keys = [], prefix } =
      mode === "end" ? { keys: [], prefix: undefined } : this.#selection;
    return {
      kind: "changes",
      node,
      watch: this.#id,
      mode,
      bucket: this.#bucket,
      prefix: prefix === undefined ? undefined : fromLatin1(prefix),
      keys: Array.from(keys, fromLatin1),
      position,
      epoch: this.#epoch,
      wantsStates: this.#isCaughtUp || mode === "wait",
      deadlineMs: pollReplyMs,
    };
  }

  #onChanges(follower: Follower, changes: ResultOf<"changes">): void {
    const { node, askedAt } = follower;
    const { position, isGap, excluded, epoch } = changes;
    const status = changes.hasMore ? "behind" : "current";
    // Under load, a follower that has caught up is often a page behind. That needs no evaluation.
    const isRoutine =
      this.#isCaughtUp &&
      follower.hasReplied &&
      follower.status !== "failed" &&
      !isGap &&
      epoch === follower.epoch &&
      this.#ring === this.#host.ring();
    const changed = changes.keys.map(
      (key, index): KeyChange => [toLatin1(key), changes.kinds?.[index] ?? changeKinds.removal],
    );
    const from = isGap ? undefined : follower.position;
    if (from === undefined) this.#history &&= new PollHistory();
    else this.#history?.add(from.offset, { node, offset: position.offset, changes: changed });
    Object.assign(follower, { position, status, excluded, epoch, hasReplied: true });
    if (isGap) this.#dropSource(node);
    // A listing or a `reset` follows, which covers the keys of this reply.
    if (this.#phase === "starting") this.#sources.set(node, position);
    else {
      const sources = this.#sources;
      const commit = (): void => {
        if (sources.has(node)) sources.set(node, position);
        this.#cursor = undefined;
      };
      // The keys of a backlog are read, so that `ready` follows them.
      const report = isRoutine && epoch === this.#ring!.epoch ? changes.report : undefined;
      this.#states.add({ node, askedAt, changes: changed, report, commit });
    }
    if (!isRoutine) this.#evaluate();
  }

  #onFailure(failure: Failed): void {
    const isRefused = failure.code === "OVERLOADED" && !this.#hasBegun;
    if (isRefused || permanentCodes.has(failure.code)) this.#sink.fail(toError(failure));
    else {
      this.#lastFailureCode = failure.code === "NO_ENDPOINT" ? failure.code : "QUORUM_UNAVAILABLE";
      this.#evaluate();
    }
  }

  #dropSource(node: NodeId): void {
    this.#sources.delete(node);
    this.#cursor = undefined;
  }

  /** Follows the current owners, and decides whether the watch begins, resets, is ready or is stale. */
  #evaluate(): void {
    if (this.#phase === "closed") return;
    const ring = this.#host.ring();
    if (this.#phase === "starting" && ring.epoch !== this.#epoch) {
      this.#takePositions();
      return;
    }
    this.#ring = ring;
    const coverage = this.#coverageIn(ring);
    if (this.#phase === "starting") {
      if (coverage.hasSources && this.#hasWaitedForAll()) this.#begin();
    } else if (
      !coverage.hasSources ||
      this.#hasNewHome(ring) ||
      this.#hasWaitedForSource(coverage)
    ) {
      this.#owesReset = true;
      this.#takePositions();
      return;
    }
    if (coverage.isReachable) this.#outageSince = undefined;
    else this.#onOutage();
    const isCaughtUp = coverage.hasSourceReplies && !coverage.hasBacklog;
    if (this.#phase !== "starting" && isCaughtUp && !this.#isCaughtUp) {
      [this.#isCaughtUp, this.#hasBegun] = [true, true];
      this.#sink.caughtUp();
    }
    if (!this.#isCaughtUp || this.#outageSince !== undefined) this.#evaluateLater();
    this.resume();
  }

  /** After the bucket is created again elsewhere, the followed owners are not in its quorums. */
  #hasNewHome(ring: RingState): boolean {
    const consistency = consistentBucketsOf(ring).get(this.#bucket);
    return consistency !== undefined && !consistency.pending && consistency.home !== this.#dc;
  }

  #coverageIn(ring: RingState): Coverage {
    const ownersOf = ownersIn(ring, this.#dc);
    this.#ownersOf = ownersOf;
    const coverage = {
      hasSources: true,
      isReachable: true,
      hasReplies: true,
      hasSourceReplies: true,
      hasBacklog: false,
    };
    const followed = new Set<NodeId>();
    for (const partition of this.#partitionsIn(ring)) {
      const owners = ownersOf(partition);
      let [sources, reachable, replies, sourceReplies] = [0, 0, 0, 0];
      for (const node of owners) {
        const { status, hasReplied, excluded } = this.#followerOf(node);
        const isSource = this.#sources.has(node) && !excluded.includes(partition);
        followed.add(node);
        if (isSource) sources += 1;
        if (status !== "failed") reachable += 1;
        if (status !== "failed" && hasReplied) replies += 1;
        if (status !== "failed" && hasReplied && isSource) sourceReplies += 1;
        if (isSource && status === "behind") coverage.hasBacklog = true;
      }
      const majority = majorityOf(owners);
      coverage.hasSources &&= sources >= majority;
      coverage.isReachable &&= reachable >= majority;
      coverage.hasReplies &&= replies >= majority;
      coverage.hasSourceReplies &&= sourceReplies >= majority;
    }
    for (const node of [...this.#followers.keys(), ...this.#sources.keys()]) {
      if (followed.has(node)) continue;
      this.#followers.get(node)?.stop(true);
      this.#followers.delete(node);
      this.#dropSource(node);
    }
    return coverage;
  }

  #partitionsIn(ring: RingState): Iterable<Partition> {
    if (this.#partitions !== undefined) return this.#partitions;
    const { prefix = "" } = this.#selection;
    // A prefix within one partition key has the partition of its rows.
    const rowPrefix = rowPrefixOf(this.#bucket, keyRangeOf({ prefix: fromLatin1(prefix) }));
    const keys = this.#selection.keys ?? (rowPrefix && [prefix]);
    if (keys === undefined) return ring.owners.keys();
    this.#partitions = [...new Set(Array.from(keys, (key) => this.#partitionOf(key, ring)))];
    return this.#partitions;
  }

  #partitionOf(key: string, { owners }: RingState): Partition {
    return partitionOf(keyOf(this.#bucket, fromLatin1(key)), owners.length);
  }

  #followerOf(node: NodeId): Follower {
    return this.#followers.getOrInsertComputed(
      node,
      () => new Follower(this.#followerDeps, node, this.#sources.get(node)),
    );
  }

  /** Each owner that is missing at the start is one source fewer. */
  #hasWaitedForAll(): boolean {
    if (performance.now() - this.#startedAt >= straggleMs) return true;
    const isSettled = ({ hasReplied, epoch }: Follower): boolean =>
      hasReplied && epoch <= this.#epoch;
    return [...this.#followers.values()].every(isSettled);
  }

  /** The backlog may be only in the log of a source that is down. That source may never return. */
  #hasWaitedForSource({ hasReplies, hasSourceReplies }: Coverage): boolean {
    const isMissing = !this.#isCaughtUp && hasReplies && !hasSourceReplies;
    const now = performance.now();
    this.#sourceMissingSince = isMissing ? (this.#sourceMissingSince ?? now) : undefined;
    return now - (this.#sourceMissingSince ?? now) >= staleAfterMs;
  }

  #begin(): void {
    this.#phase = "following";
    this.#announceReset();
    this.#sink.begin();
  }

  #announceReset(): void {
    if (!this.#owesReset) return;
    this.#owesReset = false;
    this.#hasBegun = true;
    this.#sink.reset();
    this.#dcChange?.resolve();
    this.#dcChange = undefined;
  }

  #onOutage(): void {
    const isNew = this.#outageSince === undefined;
    this.#outageSince ??= performance.now();
    // An owner that failed earlier may be back, as in a rolling restart.
    if (isNew) for (const follower of this.#followers.values()) follower.retryNow();
    if (performance.now() - this.#outageSince < staleAfterMs) return;
    // A new watch begins with `reset`, even if it has no positions.
    if (!this.#hasBegun) this.#announceReset();
    if (this.#isCaughtUp) this.#states.startRound();
    this.#isCaughtUp = false;
    this.#hasBegun = true;
    this.#sink.stale(this.#lastFailureCode);
  }

  #evaluateLater(): void {
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      for (const follower of this.#followers.values()) follower.retryNow();
      this.#evaluate();
    }, outageRetryMs);
  }
}

/**
 * Whether a read of an absent key found a tombstone or an expired value. A consistent read does not tell,
 * and need not: the leader stores each expiry before it answers, and the owners report that as a removal.
 */
function hasFoundRecord({ context }: WatchedRead): boolean {
  const known = decodeUnverifiedContext(context ?? new Uint8Array(0));
  return known.vector.length + known.dots.length > 0 && !isConsistentContext(known);
}

function listedStateOf(entry: PageEntry): ListedState<WatchedRead> | undefined {
  const { versions, signedContext: context } = entry;
  if (versions.siblings.length !== 1 || context === undefined) return undefined;
  return { state: { result: foundOfEntry(entry), context }, bytes: payloadBytesOf(entry) };
}

/** Math.random suffices: another caller who guessed the ID could only make the watch poll again. */
function randomId(): string {
  const half = (): string =>
    Math.floor(Math.random() * 2 ** 32)
      .toString(16)
      .padStart(8, "0");
  return half() + half();
}

function toError({ code, message }: Failed): ClusterError {
  return new ClusterError(isClusterCode(code) ? code : "INTERNAL", message, { applied: "no" });
}
