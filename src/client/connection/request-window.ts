/**
 * An adaptive limit on the in-flight requests of one connection and lane. Without it, an overloaded
 * node's queue grows until every request times out. Excess calls wait in the client instead.
 *
 * Like TCP's congestion window, it starts small and grows with replies. It shrinks when replies take
 * twice as long as they do with a small window, because further requests then only queue in the node.
 *
 * - The cost of a request is 1, plus 1 for each 8 KiB. A transaction counts once for each key.
 * - The load is the total cost of the requests in flight. The window is full if that reaches its size.
 *
 * Example: the window has its initial size of 64, and replies take 10 ms. Under a burst, each reply
 * adds 1/4 to the size. At a size of 200, say, replies take over 20 ms, and each then subtracts 1/2.
 * The size stays near 200, where the node is busy but its queue is short.
 */

/** Maximum in-flight requests per connection. It is just below the server's limit of 1,024. */
export const inFlightMax = 1_000;
/** Leaves room for the other lanes, and for retries. */
export const windowMax = 768;
/** Latency alone never takes a window below this size: a slow disk is no faster with fewer writes. */
export const initialWindow = 64;
const windowMin = 4;
/** A request counts once more for each of these. */
const bytesPerRequest = 8 << 10;
/** A transaction counts once per key, but one that waits for a lock must not fill a window alone. */
const keyCostMax = initialWindow - windowMin;
/** A faster reply always lets the window grow. Keep it low: a new call waits behind the queue that it permits. */
const targetMsMin = 15;
/** What a fast reply adds to the window. It must be little, because replies show a queue a round trip late. */
const growthRate = 1 / 4;
/** After a refusal, the window grows at this rate for `recoveryMs`. */
const recoveryRate = 1 / 8;
const recoveryMs = 2_000;

export function isLate(ms: number, timeoutMs: number): boolean {
  return ms > timeoutMs / 4;
}

export function requestCostOf(payloadBytes: number, keyCount = 1): number {
  return Math.min(keyCount, keyCostMax) + Math.floor(payloadBytes / bytesPerRequest);
}

export class RequestWindow {
  /** A moving average of the size of the values in replies. It predicts the cost of a read. */
  replyBytes = 0;
  /** When the last served request was sent, and when it was served on the call clock. */
  readonly lastServed = { sentAt: Number.POSITIVE_INFINITY, time: 0 };
  #size = initialWindow;
  #inFlight = 0;
  /** The latency without a queue: the lowest since the window was last small. */
  #baseMs = Number.POSITIVE_INFINITY;
  #refusedAt = Number.NEGATIVE_INFINITY;

  get size(): number {
    return this.#size;
  }

  get isFull(): boolean {
    return this.#inFlight >= this.#size;
  }

  /** Returns the cost in flight, including this request. */
  add(cost: number): number {
    this.#inFlight += cost;
    return this.#inFlight;
  }

  remove(cost: number): void {
    this.#inFlight -= cost;
  }

  /** Records a request that was served or timed out. `load` is the result of its `add`. */
  recordReply(
    now: number,
    { sentAt, cost, load }: Readonly<Record<"sentAt" | "cost" | "load", number>>,
    timeoutMs: number,
  ): void {
    const ms = now - sentAt;
    const isSmall = this.#size <= initialWindow && load - cost < initialWindow;
    this.#baseMs = isSmall ? ms : Math.min(this.#baseMs, ms);
    const isSlow = isLate(ms, timeoutMs) || ms > Math.max(targetMsMin, 2 * this.#baseMs);
    const usualRate = this.#size < initialWindow ? 1 : growthRate;
    const growth = cost * (sentAt - this.#refusedAt < recoveryMs ? recoveryRate : usualRate);
    if (this.#size < initialWindow) this.#size = Math.min(initialWindow, this.#size + growth);
    else if (isSlow) this.#size = Math.max(initialWindow, this.#size - cost / 2);
    // A reply under a light load does not show that the node can take more.
    else if (2 * load > this.#size) this.#size = Math.min(windowMax, this.#size + growth);
  }

  recordServed(sentAt: number, time: number, replyBytes: number): void {
    this.lastServed.sentAt = sentAt;
    this.lastServed.time = time;
    this.replyBytes += (replyBytes - this.replyBytes) / 8;
  }

  /** Shrinks the window towards what the node has accepted. */
  recordRefusal(now: number, cost: number): void {
    this.#size = Math.max(windowMin, this.#size - cost);
    this.#refusedAt = now;
  }
}
