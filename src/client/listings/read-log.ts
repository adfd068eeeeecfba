/** Implements `readLog`. A follower watches the log's head, and reads the new entries after each event. */

import { asBuffer } from "../../../native-free-engine/base/bytes.ts";
import { asAdmitted, type MemoryHold } from "../../../native-free-engine/base/call-memory.ts";
import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import {
  collectEntries,
  endedIterator,
  refuseArrayUse,
  toArrayRemedy,
  withCursor,
} from "../../../native-free-engine/base/listings.ts";
import { describeValue } from "../../../native-free-engine/base/text.ts";
import {
  type ValueCodec,
  viewCodec,
  withKeyProperty,
} from "../../../native-free-engine/base/value-encoding.ts";
import {
  checkedEntryNumber,
  checkedLogHead,
  checkedOnGap,
  type LogEntry,
  type LogRange,
  type LogSource,
  type LogState,
  logPages,
  ordinaryLogError,
  positionAtEnd,
  readLogState,
  throughOutages,
} from "../../calls/log.ts";
import { invalidArgument, isClusterError } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import { logIds, supports } from "../../model/ring/features.ts";
import type { BytesInput } from "../api.ts";
import {
  checkedFlag,
  checkedLimit,
  checkedOptionalTimeout,
  checkedSignal,
} from "../convert/input.ts";
import { logIdOf } from "../convert/results.ts";
import { abortedError } from "../dispatch/call.ts";
import type { KeyScope } from "../key-scope.ts";
import type { CallLimits } from "../queue/call-queue.ts";
import { listingBytes, watchBytes } from "../queue/queue-memory.ts";
import type { LogReader, ReadLogOptions } from "../transaction-api.ts";
import { waitForEarlierWrites } from "./earlier-writes.ts";
import { admitListing, toScanSpec } from "./scan.ts";
import { bucketPages } from "./scan-pages.ts";

type Step = IteratorResult<[number, unknown], undefined>;

export class ClientLogReader
  implements LogReader<unknown>, AsyncIterator<[number, unknown], undefined>
{
  readonly #scope: KeyScope;
  readonly #head: Key;
  readonly #codec: ValueCodec;
  readonly #limits: CallLimits;
  readonly #items: AsyncGenerator<[number, unknown], undefined>;
  /** The entries that are still to be fetched. */
  #range: LogRange;
  /** The log as the latest read of its head has found it. */
  #seen: LogState | undefined;
  /** Ends a follower's wait for the next event. */
  #stopWaiting: (() => unknown) | undefined;
  #hasReturned = false;
  /** True once the read has ended, unless it found no entry. An empty result can be iterated again. */
  #isConsumed = false;
  #isCollecting = false;
  /** True for a follower without `limit`, `before` or `signal`. */
  readonly #isEndless: boolean;
  readonly #hasTextName: boolean;

  constructor(scope: KeyScope, log: BytesInput, options: ReadLogOptions, codec: ValueCodec) {
    this.#scope = scope;
    this.#head = checkedLogHead(scope.bucket, scope.prefix.add(log));
    this.#codec = codec;
    this.#limits = {
      timeoutMs: checkedOptionalTimeout(options.timeoutMs),
      signal: checkedSignal(options.signal),
    };
    this.#hasTextName = typeof log === "string";
    this.#range = resumedRange(options.cursor, {
      after: checkedEntryNumber("after", options.after, 0),
      before: checkedEntryNumber("before", options.before, Number.POSITIVE_INFINITY),
      reverse: checkedFlag("reverse", options.reverse),
      limit: checkedLimit(options.limit),
      onGap: checkedOnGap(options.onGap),
    });
    const follows = checkedFlag("follow", options.follow);
    if (follows && this.#range.reverse)
      throw invalidArgument("follow reads in ascending order; omit reverse");
    const { limit, before } = this.#range;
    this.#isEndless =
      follows && Math.min(limit, before) === Number.POSITIVE_INFINITY && !options.signal;
    this.#items = this.#decode(follows);
  }

  [Symbol.asyncIterator](): AsyncIterableIterator<[number, unknown], undefined> {
    return this.#isConsumed || this.#isCollecting ? endedIterator("readLog") : this;
  }

  next(): Promise<Step> {
    return this.#items.next();
  }

  /** A waiting `next` resolves with `done`. */
  return(): Promise<Step> {
    this.#hasReturned = true;
    this.#stopWaiting?.();
    return this.#items.return(undefined);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  readonly toArray = async (): Promise<[number, unknown][]> => {
    if (!this.#isEndless) {
      const entries = collectEntries(this);
      this.#isCollecting = true;
      return entries;
    }
    const remedy = "loop over the reader with `for await`, or pass limit or before";
    throw invalidArgument(`toArray() would never resolve with follow; ${remedy}`);
  };

  async *#decode(follows: boolean): AsyncGenerator<[number, unknown], undefined> {
    const { signal } = this.#limits;
    let [hasEntries, isComplete] = [false, false];
    try {
      using hold = admitListing(this.#scope.deps, listingBytes + (follows ? watchBytes : 0));
      for await (const page of follows ? this.#follow(hold) : this.#readToHead())
        for (const { number, entry } of page) {
          hold.release();
          if (signal?.aborted) throw abortedError(signal, "no");
          hasEntries = true;
          yield [number, this.#valueOf(number, entry)];
        }
      isComplete = true;
    } finally {
      this.#isConsumed = hasEntries || !isComplete;
    }
  }

  #valueOf(number: number, { key, versions }: LogEntry["entry"]): unknown {
    const { value } = versions.siblings[0]!;
    try {
      return this.#codec.decode(this.#codec.isText ? value : copyForCaller(value), key.bytes);
    } catch (error) {
      if (!isClusterError(error)) throw error;
      const bytes = this.#scope.prefix.strip(key.bytes);
      withKeyProperty(error, this.#hasTextName ? asBuffer(bytes).toString() : bytes);
      throw withCursor(error, `${number}`);
    }
  }

  async *#readToHead(): AsyncGenerator<LogEntry[]> {
    const [range, seen] = [this.#range, this.#seen];
    if (range.limit === 0) return;
    const source = logSourceOf(this.#scope, this.#head, this.#limits);
    const state = await readLogState(source, range.after, seen);
    this.#seen = state;
    for await (const page of logPages(source, range, state, seen !== undefined)) {
      const limit = this.#range.limit - page.length;
      this.#range = { ...range, after: page.at(-1)!.number, limit };
      yield page;
    }
    this.#range = { ...this.#range, after: positionAtEnd(state, this.#range.after) };
  }

  async *#follow(hold: MemoryHold): AsyncGenerator<LogEntry[]> {
    const { deps, bucket } = this.#scope;
    const selection = { key: this.#head.bytes, signal: this.#limits.signal };
    const encodings = { codec: viewCodec, keyEncoding: "view", asNumbers: false } as const;
    await using watch = asAdmitted(() => deps.watches.open(deps, bucket, selection, encodings));
    this.#stopWaiting = () => watch.return();
    // The watch starts with an event, so it reports every append that the first read misses.
    do {
      yield* throughOutages(() => this.#readToHead(), { hasLeft: () => this.#hasReturned });
      const { before, limit } = this.#range;
      if (limit === 0 || (this.#seen?.last ?? 0) >= before - 1) return;
      // From its first event, the watch counts its own memory.
      hold.release();
    } while (!(await watch.next()).done);
  }
}

refuseArrayUse(ClientLogReader.prototype, "readLog", toArrayRemedy);

function logSourceOf(scope: KeyScope, head: Key, limits: CallLimits): LogSource {
  const { deps, bucket } = scope;
  return {
    head,
    hasLogIds: () => {
      const ring = deps.ring();
      return ring !== undefined && supports(ring, logIds);
    },
    async getHead() {
      const found = await scope.read(head.bytes, limits);
      if (!scope.isConsistent(found)) throw ordinaryLogError(bucket);
      return { values: found.values, version: found.version, logId: logIdOf(found) };
    },
    async *scan(range, reverse, limit) {
      const spec = { ...toScanSpec(bucket, limits), range, reverse, limit };
      await waitForEarlierWrites(deps, spec, bucket);
      yield* bucketPages(deps, spec, bucket);
    },
  };
}

/** Returns the part of the range that follows `cursor`, the number of an entry as a string. */
function resumedRange(cursor: unknown, range: LogRange): LogRange {
  if (cursor === undefined) return range;
  if (typeof cursor !== "string" || !/^[1-9]\d{0,15}$/.test(cursor)) {
    const problem = `cursor must be that of an error of readLog, got ${describeValue(cursor)}`;
    throw invalidArgument(`${problem}; to start after an entry, pass its number as after`);
  }
  const number = Number(cursor);
  return range.reverse
    ? { ...range, before: Math.min(range.before, number) }
    : { ...range, after: Math.max(range.after, number) };
}
