/**
 * Gives a client in the node's own thread the executor and the views of a sole member (`LocalNode` in
 * client/connection/transport.ts). It adds what the request path does for other callers: it counts the calls in
 * the metrics, refuses them during a shutdown, and limits the time that they take of one event-loop turn.
 */

import { addCallBytes, callOverheadBytes } from "../../native-free-engine/base/call-memory.ts";
import { oldGenerationBytes } from "../../native-free-engine/base/old-generation.ts";
import { performance, setImmediate } from "../../native-free-engine/base/real-timers.ts";
import { EventLoopBudget, log2BytesPerWorkUnit } from "../../native-free-engine/online-repair.ts";
import type { LocalNode } from "../client/connection/transport.ts";
import type { Node } from "../core/node.ts";
import { isClusterError } from "../errors.ts";
import type { NodeId } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import type { KeyRange } from "../model/base/key-range.ts";
import { rowPrefixOf } from "../model/base/rows.ts";
import type { KeyOperation } from "../model/updates/atomic.ts";
import type { Update } from "../model/updates/update.ts";
import type { SignVersion } from "../protocol/codec/signed-context.ts";
import type {
  Commit,
  ListedKey,
  LocalCalls,
  LocalDeletes,
  LocalRead,
  LocalRefusal,
  LocalTransaction,
  LocalUpdate,
} from "../protocol/local-calls.ts";
import type { ReadView, ReportedExpiries } from "../protocol/local-reads.ts";
import type { LocalReads } from "../store/reads/local-reads.ts";
import type { NodeCounters } from "./metrics/counters.ts";
import type { ProtocolStats, RequestStats } from "./metrics/request-metrics.ts";
import { versionSignerOf } from "./requests/client-results.ts";
import type { RequestService } from "./requests/request-service.ts";
import { sampleOperations } from "./requests/sampled-calls.ts";

export interface InProcessCallsDeps {
  readonly executor: LocalCalls & { readonly dueExpiries: ReportedExpiries };
  /** A repair can replace the store. */
  reads(): Pick<LocalReads, "pin" | "countFromMemory"> | undefined;
  readonly requests: Pick<RequestService, "node" | "isDraining" | "keySampler">;
  readonly stats: ProtocolStats;
  readonly counters: Pick<NodeCounters, "requests" | "listingPages">;
  readonly core: Pick<Node, "slowRequests">;
}

/** The writes of one commit, which the metrics count when it ends. */
interface PendingWrites {
  readonly commit: Commit;
  readonly startedAt: number;
  readonly stats: RequestStats[];
}

/** Reading the clock twice would add a tenth to a read, so the reads between two timed ones repeat its duration. */
const readsPerTiming = 16;
/** Makes the event-loop budget read its clock after each page. */
const workUnitsPerPage = 16;
/** The memory of a result, besides its value. */
const resultOverheadBytes = 512;
/** The results that wait for a later turn may take this share of V8's old generation. Further reads queue. */
const heapFraction = 1 / 16;
/** Each end of the queue releases this many results in a turn. A whole burst would block the event loop. */
const resultsPerTurn = 2_048;
const slotsPerResult = 2;
const slotsPerTurn = slotsPerResult * resultsPerTurn;

export class InProcessCalls implements LocalNode {
  readonly #deps: InProcessCallsDeps;
  readonly #executor: LocalCalls;
  readonly #budget: EventLoopBudget;
  #signer: { readonly keys: object; readonly sign: SignVersion } | undefined;
  #readCount = 0;
  #readMs = 0;
  #pendingWrites: PendingWrites | undefined;
  #isTurnUsedUp = false;
  /** Each waiting result follows the function that resolves it. Closures would take more memory. */
  #waiting: unknown[] = [];
  #oldestAt = 0;
  /** Includes released results, until none is left. */
  #waitingBytes = 0;
  #waitingBytesMax: number | undefined;

  constructor(deps: InProcessCallsDeps) {
    this.#deps = deps;
    this.#executor = deps.executor;
    this.#budget = new EventLoopBudget({
      elapsed: () => performance.now(),
      sleep: () => new Promise((resolve) => setImmediate(resolve)),
    });
  }

  get id(): NodeId {
    return this.#deps.requests.node.id;
  }

  get signVersion(): SignVersion {
    const { node } = this.#deps.requests;
    const keys = node.contextKeys.activeKeys;
    if (this.#signer?.keys !== keys) this.#signer = { keys, sign: versionSignerOf(node) };
    return this.#signer.sign;
  }

  get pendingCommit(): Commit | undefined {
    return this.#executor.pendingCommit;
  }

  get hasTimeLeft(): boolean {
    return !this.#budget.shouldYield(0);
  }

  waitForTime(): Promise<void> {
    return this.#budget.waitForBudget();
  }

  serves(bucket: string): boolean {
    return this.#executor.serves(bucket) && !this.#deps.requests.isDraining;
  }

  read(key: Key): LocalRead | undefined {
    if (this.#isFull) return undefined;
    const startedAt = this.#startRead();
    const read = this.#executor.read(key);
    if (read !== undefined)
      this.#endRead(startedAt, key.bucket, key.bytes, read.value?.value.length ?? 0);
    return read;
  }

  readKey(bucket: string, view: ReadView, key: Uint8Array): ReturnType<ReadView["get"]> {
    const startedAt = this.#startRead();
    const found = view.get(key);
    const bytes = typeof found === "object" && "value" in found ? found.value.length : 0;
    this.#endRead(startedAt, bucket, key, bytes);
    return found;
  }

  update(key: Key, update: Update): LocalUpdate | LocalRefusal | undefined {
    const { stats, counters, requests } = this.#deps;
    const outcome = this.#executor.update(key, update);
    if (outcome === undefined || needsRequest(outcome)) return undefined;
    counters.requests.increment("update");
    requests.keySampler.record(true, key.bucket, key.bytes);
    this.#record(stats[update.kind === "set" ? "put" : update.kind], outcome, 0);
    return outcome;
  }

  deleteKeys(keys: readonly ListedKey[], listedIn?: ReadView): LocalDeletes | undefined {
    const { stats, counters, requests } = this.#deps;
    const deletes = this.#executor.deleteKeys(keys, listedIn);
    if (deletes === undefined) return undefined;
    const outcome = { kind: "updated", commit: [...deletes.commits].at(-1) } as const;
    for (const key of keys) {
      if (deletes.skipped.has(key)) continue;
      counters.requests.increment("update");
      requests.keySampler.record(true, key.bucket, key.bytes);
      this.#record(stats.delete, outcome, 0);
    }
    return deletes;
  }

  runOperations(operations: readonly KeyOperation[]): LocalTransaction | LocalRefusal | undefined {
    const { stats, counters, requests } = this.#deps;
    const outcome = this.#isFull ? undefined : this.#executor.runOperations(operations);
    if (outcome === undefined || needsRequest(outcome)) return undefined;
    counters.requests.increment("atomic");
    sampleOperations(requests.keySampler, operations);
    let bytes = 0;
    if (outcome.kind === "applied")
      for (const { value } of outcome.results) bytes += value?.length ?? 0;
    this.#record(stats.atomic, outcome, bytes);
    return outcome;
  }

  pin(bucket: string): ReadView | undefined {
    return this.#deps.reads()?.pin(bucket, this.#deps.executor.dueExpiries);
  }

  countFromMemory(bucket: string, range: KeyRange): Promise<number | undefined> | undefined {
    const count = this.#deps.reads()?.countFromMemory(bucket, range);
    if (count !== undefined) this.#recordPage(bucket, range, "OK", 0);
    return count;
  }

  readPage(
    { bucket, range }: { readonly bucket: string; readonly range: KeyRange },
    read: () => Promise<void> | undefined,
  ): Promise<void> | undefined {
    const startedAt = performance.now();
    const end = (code: string): void =>
      this.#recordPage(bucket, range, code, performance.now() - startedAt);
    const fail = (error: unknown): never => {
      end(isClusterError(error) ? error.code : "INTERNAL");
      throw error;
    };
    try {
      const reading = read();
      if (reading === undefined) end("OK");
      return reading?.then(() => end("OK"), fail);
    } catch (error) {
      return fail(error);
    }
  }

  resolve<T>(value: T): Promise<T> {
    if (!this.#isTurnUsedUp) return Promise.resolve(value);
    addCallBytes(callOverheadBytes);
    return new Promise<T>((resolve) => {
      if (this.#waiting.push(resolve, value) === slotsPerResult) setImmediate(this.#release);
    });
  }

  /** Returns the time, if this read is one of the timed ones. */
  #startRead(): number | undefined {
    return this.#readCount++ % readsPerTiming === 0 ? performance.now() : undefined;
  }

  #endRead(startedAt: number | undefined, bucket: string, key: Uint8Array, bytes: number): void {
    const { stats, counters, requests, core } = this.#deps;
    if (startedAt !== undefined) {
      this.#readMs = performance.now() - startedAt;
      core.slowRequests.onDirectRead("get", { bucket, bytes: key }, this.#readMs, "replica");
    }
    stats.get.record("OK", this.#readMs);
    counters.requests.increment("get");
    requests.keySampler.record(false, bucket, key);
    this.#charge(bytes);
  }

  #recordPage(bucket: string, range: KeyRange, code: string, durationMs: number): void {
    const { stats, counters, requests, core } = this.#deps;
    const isRowRead = rowPrefixOf(bucket, range) !== undefined;
    stats.scan.record(code, durationMs);
    counters.requests.increment("range");
    counters.listingPages[isRowRead ? "rows" : "cluster"] += 1;
    if (isRowRead) requests.keySampler.record(false, bucket, range.gte, true);
    core.slowRequests.onDirectRead("scan", { bucket, bytes: range.gte }, durationMs, "replica");
    this.#budget.shouldYield(workUnitsPerPage);
  }

  /** The duration of a write is that of its commit, from the commit's first write. */
  #record(
    stats: RequestStats,
    outcome: Pick<LocalUpdate | LocalTransaction, "kind" | "commit"> | LocalRefusal,
    resultBytes: number,
  ): void {
    const { commit } = outcome;
    if (commit === undefined) this.#charge(resultBytes);
    if (outcome.kind === "refused") stats.record(outcome.failure.code, 0);
    else if (commit === undefined) stats.record("OK", 0);
    else if (this.#pendingWrites?.commit === commit) this.#pendingWrites.stats.push(stats);
    else {
      const writes = { commit, startedAt: performance.now(), stats: [stats] };
      this.#pendingWrites = writes;
      commit.onEnd((failure) => {
        if (this.#pendingWrites === writes) this.#pendingWrites = undefined;
        const durationMs = performance.now() - writes.startedAt;
        for (const one of writes.stats) one.record(failure?.code ?? "OK", durationMs);
      });
    }
  }

  /** Counts a result towards the time of this turn. `bytes` is the size of its values. */
  #charge(bytes: number): void {
    this.#isTurnUsedUp = this.#budget.shouldYield(1 + (bytes >>> log2BytesPerWorkUnit));
    if (this.#isTurnUsedUp) this.#waitingBytes += resultOverheadBytes + bytes;
  }

  get #isFull(): boolean {
    if (this.#waiting.length === 0) this.#waitingBytes = 0;
    if (this.#waitingBytes < 1 << 20) return false;
    this.#waitingBytesMax ??= heapFraction * oldGenerationBytes();
    return this.#waitingBytes >= this.#waitingBytesMax;
  }

  /** The oldest and the newest results share a turn, so that a later read passes a burst. */
  readonly #release = (): void => {
    const waiting = this.#waiting;
    const oldestEnd = Math.min(waiting.length, this.#oldestAt + slotsPerTurn);
    const newestAt = Math.max(oldestEnd, waiting.length - slotsPerTurn);
    const released = waiting.slice(this.#oldestAt, oldestEnd).concat(waiting.splice(newestAt));
    waiting.fill(undefined, this.#oldestAt, oldestEnd);
    this.#oldestAt = oldestEnd;
    if (oldestEnd < waiting.length) setImmediate(this.#release);
    else [this.#waiting, this.#oldestAt] = [[], 0];
    addCallBytes((-callOverheadBytes * released.length) / slotsPerResult);
    for (let i = 0; i < released.length; i += slotsPerResult)
      (released[i] as (value: unknown) => void)(released[i + 1]);
  };
}

/** A request reports each error but a false condition, so that the messages and the retries are written once. */
function needsRequest(outcome: LocalUpdate | LocalTransaction | LocalRefusal): boolean {
  return outcome.kind === "refused" && outcome.failure.code !== "PRECONDITION_FAILED";
}
