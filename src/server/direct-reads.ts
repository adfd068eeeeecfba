/**
 * Answers the gets and the listings of an opener in this thread without a request, while the node is a
 * sole member. Every error is left to an ordinary request. So is a page that `SolePage` refuses, and a get
 * in these cases:
 * - The client has a pending call of the key or a `clear`, which must keep their order.
 * - The key is being written. The engine shows a write before its sync.
 * - The record has a lock, whose transaction may have committed.
 * - The value has expired, and no expiry horizon covers it. An expiry is written before it is revealed.
 * - The read must wait for a slow disk, and so needs a timeout.
 */

import { addCallBytes, callOverheadBytes } from "../../native-free-engine/base/call-memory.ts";
import { oldGenerationBytes } from "../../native-free-engine/base/old-generation.ts";
import { performance, setImmediate } from "../../native-free-engine/base/real-timers.ts";
import { EventLoopBudget, log2BytesPerWorkUnit } from "../../native-free-engine/online-repair.ts";
import { contextFor, foundResult } from "../core/consistent/register.ts";
import type { Node } from "../core/node.ts";
import type { Millis } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import { formatKeyVersion } from "../model/versions/ballots.ts";
import type { SignVersion } from "../protocol/codec/signed-context.ts";
import type { CommandOf, ResultOf } from "../protocol/commands.ts";
import type { PageResults, Replacement } from "../protocol/page-write.ts";
import type { Store } from "../store/store.ts";
import type { ProtocolStats } from "./metrics/request-metrics.ts";
import { sealContext, versionSignerOf } from "./requests/client-results.ts";
import type { RequestService } from "./requests/request-service.ts";

export interface DirectReadsDeps {
  readonly requests: Pick<RequestService, "node" | "isDraining" | "keySampler">;
  readonly stats: ProtocolStats;
  readonly core: Pick<Node, "slowRequests">;
  readonly store: Pick<Store, "run">;
  /** The clock of the core's events. */
  readonly clock: { now(): Millis };
  /** These two are called for each get or page that needed no request. */
  onGet?(): void;
  onPage?(command: CommandOf<"range">): void;
}

/** The memory of a result, besides its value. */
const resultOverheadBytes = 512;
/** The results that wait for a later turn may take this share of V8's old generation. Further reads queue. */
const heapFraction = 1 / 16;
/** Each end of the queue releases this many results in a turn. A whole burst would block the event loop. */
const resultsPerTurn = 2_048;
const slotsPerResult = 2;
const slotsPerTurn = slotsPerResult * resultsPerTurn;

export class DirectReads {
  readonly #deps: DirectReadsDeps;
  readonly #budget: EventLoopBudget;
  #isTurnUsedUp = false;
  /** Each waiting result follows the function that resolves it. Closures would take more memory. */
  #waiting: unknown[] = [];
  #oldestAt = 0;
  /** Includes released results, until none is left. */
  #waitingBytes = 0;
  #waitingBytesMax: number | undefined;

  constructor(deps: DirectReadsDeps) {
    this.#deps = deps;
    this.#budget = new EventLoopBudget({
      elapsed: () => performance.now(),
      sleep: () => new Promise((resolve) => setImmediate(resolve)),
    });
  }

  get hasTimeLeft(): boolean {
    return !this.#budget.shouldYield(0);
  }

  waitForTime(): Promise<void> {
    return this.#budget.waitForBudget();
  }

  /** The value is valid only until the next read, so the caller must copy or decode it at once. */
  get(key: Key): { result: ResultOf<"found">; signVersion: SignVersion } | undefined {
    const { requests, stats, core } = this.#deps;
    const startedAt = performance.now();
    if (requests.isDraining || this.#isFull) return undefined;
    const read = requests.node.executor.read(key);
    if (read === undefined || read.commit !== undefined) return undefined;
    const result = foundResult(read.value, requests.node.id);
    const bytes = result.values[0]?.length ?? 0;
    this.#isTurnUsedUp = this.#budget.shouldYield(1 + (bytes >>> log2BytesPerWorkUnit));
    if (this.#isTurnUsedUp) this.#waitingBytes += resultOverheadBytes + bytes;
    const durationMs = performance.now() - startedAt;
    stats.get.record("OK", durationMs);
    core.slowRequests.onDirectRead("get", key, durationMs, "replica");
    requests.keySampler.record(false, key.bucket, key.bytes);
    this.#deps.onGet?.();
    return { result, signVersion: versionSignerOf(requests.node) };
  }

  async page(): Promise<undefined> {
    return undefined;
  }

  writePage(): Promise<PageResults> | undefined {
    return undefined;
  }

  writeReply(
    key: Key,
    { record, version: dot }: Replacement,
  ): { result: ResultOf<"stored">; signedContext: Uint8Array } {
    const { node } = this.#deps.requests;
    const context = contextFor(record.siblings[0]);
    const [version, fastest, trace] = [dot && formatKeyVersion(dot), node.id, undefined];
    const result = { kind: "stored", context, fastest, acks: 1, version, trace } as const;
    return { result, signedContext: sealContext(node, result, key) };
  }

  resolve<T>(value: T): Promise<T> {
    if (!this.#isTurnUsedUp) return Promise.resolve(value);
    addCallBytes(callOverheadBytes);
    return new Promise<T>((resolve) => {
      if (this.#waiting.push(resolve, value) === slotsPerResult) setImmediate(this.#release);
    });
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
