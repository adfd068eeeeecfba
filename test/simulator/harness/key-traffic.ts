/** Records which nodes have received a request for each key. They need not be its owners. */

import type { StoreWork } from "../../../src/core/events.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { type Key, keyOf, toMapKey } from "../../../src/model/base/key.ts";
import { rowPrefixOf } from "../../../src/model/base/rows.ts";
import type { Poll } from "../../../src/model/base/watch-poll.ts";
import type { Command } from "../../../src/protocol/commands.ts";
import type { Message } from "../../../src/protocol/messages.ts";

interface Arrival {
  readonly at: number;
  readonly node: NodeId;
  readonly isWatchRead: boolean;
}

const readKinds: readonly (Command | Message)["kind"][] = [
  "get",
  "read",
  "read-batch",
  "list-reply",
  "range",
  "range-reply",
];

export class KeyTraffic {
  readonly #arrivals = new Map<string, Arrival[]>();
  readonly #deliveries = new Map<string, number[]>();
  readonly #stored: { at: number; node: NodeId; count: number }[] = [];
  /** The polls that a node received for another node's change log. */
  readonly forwardedPolls: { at: number; relay: NodeId; poll: Poll }[] = [];

  record(at: number, node: NodeId, received: Command | Message): void {
    const request = "command" in received ? received.command : received;
    const isWatchRead = "watchDc" in request && request.watchDc !== undefined;
    if (request.kind === "changes" && request.node !== node)
      this.forwardedPolls.push({ at, relay: node, poll: request });
    const keys = keysIn(request);
    for (const key of keys) append(this.#arrivals, key, { at, node, isWatchRead });
    if (readKinds.includes(request.kind)) return;
    const delivered = "entries" in request ? request.entries.map(({ key }) => key) : keys;
    for (const key of delivered) append(this.#deliveries, key, at);
  }

  recordStoreWork(at: number, node: NodeId, work: StoreWork): void {
    if ("writes" in work) this.recordStoredKeys(at, node, work.writes.length);
    if (work.kind === "merge") this.recordStoredKeys(at, node, work.entries.length);
  }

  recordStoredKeys(at: number, node: NodeId, count: number): void {
    this.#stored.push({ at, node, count });
  }

  storedKeysMax(from: number, to: number): number {
    const totals = new Map<NodeId, number>();
    for (const { at, node, count } of this.#stored)
      if (at >= from && at <= to) totals.set(node, (totals.get(node) ?? 0) + count);
    return Math.max(0, ...totals.values());
  }

  /** When any node received a write of the key, or a copy in a hint, a repair or a transfer. */
  deliveriesOf(key: Key): readonly number[] {
    return this.#deliveries.get(toMapKey(key)) ?? [];
  }

  arrivalsOf(key: Key, from: number, to: number): Arrival[] {
    return (this.#arrivals.get(toMapKey(key)) ?? []).filter(({ at }) => at >= from && at <= to);
  }
}

function append<T>(lists: Map<string, T[]>, key: Key, item: T): void {
  const name = toMapKey(key);
  const list = lists.get(name) ?? [];
  lists.set(name, list);
  list.push(item);
}

/** The keys that a request names. A row read names its row prefix, such as `k5/`. */
export function keysIn(request: Command | Message): Key[] {
  if (request.kind === "range") {
    const { bucket, range } = "query" in request ? request.query : request;
    const rowPrefix = rowPrefixOf(bucket, range);
    return rowPrefix === undefined ? [] : [keyOf(bucket, rowPrefix)];
  }
  if (request.kind === "write-batch") return request.writes.map(({ key }) => key);
  if (request.kind === "read-batch") return request.reads.map(({ key }) => key);
  if (request.kind === "hints") return request.entries.map(({ key }) => key);
  return "key" in request && request.key !== undefined ? [request.key] : [];
}
