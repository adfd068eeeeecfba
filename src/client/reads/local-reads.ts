/**
 * Runs a `getMany` on the executor of a node in this thread, at one instant. It reads the first keys at once. If
 * the list is too long for one event-loop turn, it pins a view in that same turn, and reads the rest from there.
 */

import { checkedKeyBytes } from "../../calls/arguments.ts";
import type { Context } from "../../calls/context.ts";
import { LazyKey } from "../../model/base/key.ts";
import type { Sibling } from "../../model/versions/versions.ts";
import type { Commit } from "../../protocol/local-calls.ts";
import type { ReadView } from "../../protocol/local-reads.ts";
import type { Found } from "../api.ts";
import type { LocalNode } from "../connection/transport.ts";
import { decodedFoundOf, foundBytesOf } from "../convert/local-results.ts";
import { contextOf, type ExecutorCalls, readLane } from "../executor/executor-calls.ts";
import type { ReadList } from "./read-many.ts";
import { countValue } from "./read-task.ts";

/** These limit the time for which the first keys block the event loop. */
const keysAtOnceMax = 1_024;
const bytesAtOnceMax = 1 << 20;

/** Returns undefined if the call needs requests. `rerun` runs the whole call again. */
export function readAtOneInstant(
  executor: ExecutorCalls,
  node: LocalNode,
  bucket: string,
  list: ReadList,
  rerun: () => Promise<Found<unknown>[]>,
): Promise<Found<unknown>[]> | undefined {
  const reader = new ListReader(executor, node, bucket, list);
  const commit = reader.readAtOnce();
  if (!reader.isComplete) {
    // A view lacks the writes that are not durable yet.
    const view = commit || executor.waits.hasWrites ? undefined : node.pin(bucket);
    return view && reader.readRest(view);
  }
  if (commit === undefined) return node.resolve(reader.convert());
  const wait = { limits: list.options, lane: readLane, count: 1, bytes: reader.bytes, rerun };
  return executor.waits
    .add<Found<unknown>[] | undefined>({ commit, result: undefined, ...wait })
    .then((again) => again ?? reader.convert());
}

class ListReader {
  /** The size of the values that were read at once. */
  bytes = 0;
  readonly #executor: ExecutorCalls;
  readonly #node: LocalNode;
  readonly #bucket: string;
  readonly #list: ReadList;
  readonly #results: Found<unknown>[] = [];
  /** The results that still hold the stored bytes, by index. */
  readonly #undecoded = new Map<number, Found>();

  constructor(executor: ExecutorCalls, node: LocalNode, bucket: string, list: ReadList) {
    this.#executor = executor;
    this.#node = node;
    this.#bucket = bucket;
    this.#list = list;
  }

  get isComplete(): boolean {
    return this.#results.length === this.#list.keys.length;
  }

  /** Returns the commit for which the results must wait. No decoder of the caller runs meanwhile, because it could write. */
  readAtOnce(): Commit | undefined {
    const count = Math.min(keysAtOnceMax, this.#list.keys.length);
    let hasCommit = false;
    for (let index = 0; index < count && this.bytes < bytesAtOnceMax; index++) {
      const read = this.#node.read(new LazyKey(this.#bucket, this.#keyAt(index)));
      if (read === undefined) break;
      hasCommit ||= read.commit !== undefined;
      this.bytes += read.value?.value.length ?? 0;
      if (read.commit === undefined && this.#list.codec.isText) {
        this.#results.push(this.#resultAt(index, read.value));
        continue;
      }
      const found = foundBytesOf(read.value, this.#contextAt(index, read.value));
      this.#undecoded.set(index, found);
      this.#results.push(found);
    }
    return hasCommit ? this.#node.pendingCommit : undefined;
  }

  convert(): Found<unknown>[] {
    const { keys, codec, convert } = this.#list;
    for (const [index, found] of this.#undecoded)
      this.#results[index] = convert(found, keys[index]!, codec);
    return this.#results;
  }

  async readRest(view: ReadView): Promise<Found<unknown>[]> {
    const [executor, node] = [this.#executor, this.#node];
    const { keys, options } = this.#list;
    try {
      const results = this.convert();
      for (let index = results.length; index < keys.length; index++) {
        if (!node.hasTimeLeft) await executor.waitForTime(node, options);
        const key = this.#keyAt(index);
        const reading = executor.readView(options, () => node.readKey(this.#bucket, view, key));
        const found = reading instanceof Promise ? await reading : reading;
        // An ordinary read writes the expiry, so that a clock that steps back cannot revive the value.
        if (found === "expired") await this.#list.readAlone(key);
        const stored = found === "expired" ? undefined : found;
        results.push(this.#resultAt(index, stored));
      }
      return results;
    } finally {
      view.close();
    }
  }

  #keyAt(index: number): Uint8Array {
    return checkedKeyBytes(this.#list.wholeKeys[index]!, this.#bucket);
  }

  #contextAt(index: number, stored: Sibling | undefined): Context {
    return contextOf(this.#node, this.#bucket, this.#list.wholeKeys[index]!, stored);
  }

  #resultAt(index: number, stored: Sibling | undefined): Found<unknown> {
    const { keys, codec, asNumbers, convert, memory } = this.#list;
    const context = this.#contextAt(index, stored);
    if (asNumbers) return convert(foundBytesOf(stored, context), keys[index]!, codec);
    const found = decodedFoundOf(stored, context, codec, keys[index]!);
    if (stored !== undefined) countValue(memory, stored.value, found.values[0]);
    return found;
  }
}
