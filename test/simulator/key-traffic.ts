/** Records which nodes have received a request for each key. They need not be its owners. */
import type { NodeId } from "../../src/core/base/ids.ts";
import { type Key, toMapKey } from "../../src/core/base/key.ts";
import type { Command } from "../../src/core/commands.ts";
import type { Message } from "../../src/core/messages.ts";

interface Arrival {
  readonly at: number;
  readonly node: NodeId;
  readonly isWatchRead: boolean;
}

export class KeyTraffic {
  readonly #arrivals = new Map<string, Arrival[]>();

  record(at: number, node: NodeId, received: Command | Message): void {
    const request = "command" in received ? received.command : received;
    const isWatchRead = "watchDc" in request && request.watchDc !== undefined;
    for (const name of keysIn(request).map(toMapKey)) {
      const arrivals = this.#arrivals.get(name) ?? [];
      this.#arrivals.set(name, arrivals);
      arrivals.push({ at, node, isWatchRead });
    }
  }

  arrivalsOf(key: Key, from: number, to: number): Arrival[] {
    return (this.#arrivals.get(toMapKey(key)) ?? []).filter(({ at }) => at >= from && at <= to);
  }
}

function keysIn(request: Command | Message): Key[] {
  if (request.kind === "write-batch") return request.writes.map(({ key }) => key);
  if (request.kind === "hints") return request.entries.map(({ key }) => key);
  return "key" in request && request.key !== undefined ? [request.key] : [];
}
