/**
 * Answers the gets of an opener in this thread at once, while the node is a sole member. Every other
 * case, including each error, is left to an ordinary request.
 */
import { heapLimitBytes } from "../../native-free-engine/base/memory.ts";
import { performance, setImmediate } from "../../native-free-engine/base/real-timers.ts";
import { EventLoopBudget, log2BytesPerWorkUnit } from "../../native-free-engine/online-repair.ts";
import type { Key } from "../core/base/key.ts";
import { protocolVersionMax } from "../core/base/protocol-version.ts";
import type { ResultOf } from "../core/commands.ts";
import type { RequestStats } from "./metrics/request-metrics.ts";
import { sealContext } from "./requests/client-results.ts";
import type { RequestService } from "./requests/request-service.ts";

export interface DirectReadsDeps {
  readonly requests: Pick<RequestService, "node" | "isDraining">;
  readonly stats: RequestStats;
  /** See `Node.readDirectly`. */
  read(key: Key): ResultOf<"found"> | undefined;
}

/** The memory of a result, besides its value. */
const resultOverheadBytes = 512;
/** The results that wait for the next turn may take this share of the heap limit. Further reads queue. */
const heapFraction = 1 / 16;

export class DirectReads {
  readonly #deps: DirectReadsDeps;
  readonly #budget: EventLoopBudget;
  #isTurnUsedUp = false;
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

  get(key: Key): { result: ResultOf<"found">; signedContext: Uint8Array } | undefined {
    const { requests, stats, read } = this.#deps;
    const startedAt = performance.now();
    const result = requests.isDraining || this.#isFull ? undefined : read(key);
    if (result === undefined) return undefined;
    const signedContext = sealContext(requests.node, result, key, protocolVersionMax);
    const bytes = result.values[0]?.length ?? 0;
    this.#isTurnUsedUp = this.#budget.shouldYield(1 + (bytes >>> log2BytesPerWorkUnit));
    if (this.#isTurnUsedUp) this.#addWaiting(resultOverheadBytes + bytes);
    stats.record("OK", performance.now() - startedAt);
    return { result, signedContext };
  }

  resolve<T>(value: T): Promise<T> {
    return this.#isTurnUsedUp ? this.#budget.resolveNextTurn(value) : Promise.resolve(value);
  }

  get #isFull(): boolean {
    if (this.#waitingBytes < 1 << 20) return false;
    this.#waitingBytesMax ??= heapFraction * heapLimitBytes();
    return this.#waitingBytes >= this.#waitingBytesMax;
  }

  #addWaiting(bytes: number): void {
    if (this.#waitingBytes === 0)
      this.#budget.onNextTurn(() => {
        this.#waitingBytes = 0;
      });
    this.#waitingBytes += bytes;
  }
}
