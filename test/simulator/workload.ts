/**
 * A simulated client that reads, overwrites, blindly writes and deletes keys, and records its
 * writes for the history checker. Like the real client, it retries with the same operation ID.
 */

import type { NodeId } from "../../src/core/base/ids.ts";
import { keyOf } from "../../src/core/base/key.ts";
import type { Random } from "../../src/core/base/random.ts";
import type { Command, Result } from "../../src/core/commands.ts";
import type { CausalContext } from "../../src/core/versions/versions.ts";
import type { SimCluster } from "./cluster.ts";
import { guaranteesWCopies } from "./disk-loss-budget.ts";
import type { ObservedWrite } from "./history-checker.ts";
import { formatOperationId } from "./reply-checker.ts";

export interface SimClientOptions {
  readonly cluster: SimCluster;
  readonly random: Random;
  readonly keys: readonly string[];
  readonly history: ObservedWrite[];
  readonly name: string;
  readonly deadlineMs: number;
  readonly w?: number;
  readonly r?: number;
  /** Nodes that this client can reach; all by default. */
  readonly nodes?: readonly NodeId[];
  /** Chooses the TTL of a write. Default: 0 (no expiry). */
  readonly ttlMsOf?: (random: Random) => number;
}

interface ReadResult {
  readonly context: CausalContext;
  readonly values: readonly string[];
}

const avoidMs = 2_000;

export class SimClient {
  readonly #options: SimClientOptions;
  readonly #avoidUntil = new Map<NodeId, number>();
  /**
   * The writes in `history`, indexed by value. New writes are added to the index when a read is
   * checked.
   */
  readonly #writesByValue = new Map<string, ObservedWrite[]>();
  #indexedCount = 0;
  #writes = 0;
  answered = 0;
  failedAttempts = 0;
  /** One message per failed attempt. */
  readonly failures: string[] = [];
  readonly violations: string[] = [];

  constructor(options: SimClientOptions) {
    this.#options = options;
  }

  /** Performs one random operation. */
  async step(): Promise<void> {
    const { random, keys } = this.#options;
    const key = keys[random.below(keys.length)]!;
    const choice = random.below(10);
    if (choice < 1) await this.write(key, undefined);
    else {
      const seen = await this.read(key);
      if (choice < 2 && seen !== undefined && seen.values.length > 0) await this.delete(key, seen);
      else if (choice < 9 && seen !== undefined) await this.write(key, seen);
    }
  }

  async read(key: string): Promise<ReadResult | undefined> {
    const { r, deadlineMs } = this.#options;
    const startedAt = this.#options.cluster.timeline.now;
    const result = await this.#sendWithRetries(() => ({
      kind: "get",
      key: keyFrom(key),
      r,
      strict: false,
      deadlineMs,
      trace: false,
    }));
    if (result?.kind !== "found") return undefined;
    const values = result.values.map(textOf);
    const repeated = result.context.operations.filter(({ retried }) => retried);
    this.#checkRead(key, values, { startedAt, repeated: new Set(repeated.map(formatOperationId)) });
    return { context: result.context, values };
  }

  /**
   * Checks that each value was written to the key, was not rejected and has not expired. Retried
   * writes are exempt from the expiry check, because each attempt restarts the TTL.
   */
  #checkRead(
    key: string,
    values: readonly string[],
    { startedAt, repeated }: { readonly startedAt: number; readonly repeated: ReadonlySet<string> },
  ): void {
    const { history } = this.#options;
    for (; this.#indexedCount < history.length; this.#indexedCount++) {
      const write = history[this.#indexedCount];
      if (write?.value === undefined) continue;
      const others = this.#writesByValue.get(write.value) ?? [];
      this.#writesByValue.set(write.value, [...others, write]);
    }
    for (const value of values) {
      const writes = this.#writesByValue.get(value) ?? [];
      const isKnown = writes.some((write) => write.key === key && write.outcome !== "failed");
      if (!isKnown) this.violations.push(`${key}: ${value} was read and never written`);
      const isExpired = writes.some(
        ({ expiresAt = startedAt, operation = "" }) =>
          expiresAt < startedAt && !repeated.has(operation),
      );
      if (isExpired) this.violations.push(`${key}: ${value} was read after it had expired`);
    }
  }

  /**
   * Writes a new value that supersedes the values in `seen`. If `seen` is undefined, writes without
   * a causal context.
   */
  async write(key: string, seen: ReadResult | undefined): Promise<ObservedWrite> {
    const value = `${this.#options.name}.${++this.#writes}`;
    return this.#put(key, value, seen);
  }

  async delete(key: string, seen: ReadResult): Promise<ObservedWrite> {
    return this.#put(key, undefined, seen);
  }

  async #put(
    key: string,
    value: string | undefined,
    seen: ReadResult | undefined,
  ): Promise<ObservedWrite> {
    const { history, cluster, random, deadlineMs, w } = this.#options;
    const write: ObservedWrite = { key, value, knew: seen?.values ?? [], outcome: "maybe" };
    history.push(write);
    const at = Math.floor(cluster.timeline.now);
    const nonce = random.below(2 ** 32);
    write.operation = formatOperationId({ at, nonce });
    const ttlMs = value === undefined ? 0 : (this.#options.ttlMsOf?.(random) ?? 0);
    // The expiry time is unknown until the write is acknowledged.
    if (ttlMs > 0) write.expiresAt = Number.POSITIVE_INFINITY;
    let attempts = 0;
    const result = await this.#sendWithRetries(() => ({
      kind: "put",
      key: keyFrom(key),
      context: seen?.context,
      value: value === undefined ? undefined : Buffer.from(value),
      ttlMs,
      operation: { at, nonce, retried: attempts++ > 0 },
      w,
      strict: false,
      deadlineMs,
      trace: false,
    }));
    if (result?.kind === "stored") {
      write.outcome = "acked";
      // Record the expiry time only if there was no retry. After a retry, a frozen node may still
      // apply the first attempt later, which restarts the TTL.
      if (ttlMs > 0 && attempts === 1) write.expiresAt = Math.ceil(cluster.timeline.now + ttlMs);
      if (result.acks < (w ?? cluster.w) && guaranteesWCopies(cluster)) {
        this.violations.push(`${key}: ${value} was acknowledged with ${result.acks} copies`);
      }
    }
    // Mark the write as failed only if it had a single attempt. After a retry, an earlier attempt
    // may have been applied.
    else if (result?.kind === "failed" && result.applied === "no" && attempts === 1) {
      write.outcome = "failed";
    }
    return write;
  }

  /** Makes up to three attempts, each at a random node. */
  async #sendWithRetries(command: () => Command): Promise<Result | undefined> {
    const { cluster, random } = this.#options;
    let last: Result | undefined;
    for (let attempt = 0; attempt < 3; attempt++) {
      const live = cluster.serving.filter((id) =>
        (this.#options.nodes ?? cluster.ids).includes(id),
      );
      // Like the real client, avoid nodes that recently timed out.
      const now = cluster.timeline.now;
      const responsive = live.filter((id) => (this.#avoidUntil.get(id) ?? 0) <= now);
      const choice = responsive.length > 0 ? responsive : live;
      if (choice.length === 0) return last;
      const node = choice[random.below(choice.length)]!;
      last = await cluster.request(node, command());
      if (last === undefined) this.#avoidUntil.set(node, cluster.timeline.now + avoidMs);
      if (last !== undefined && last.kind !== "failed") {
        this.answered += 1;
        return last;
      }
      this.failedAttempts += 1;
      const why = last === undefined ? "no answer" : `${last.code}: ${last.message}`;
      this.failures.push(`${Math.round(cluster.timeline.now)} node ${node}: ${why}`);
    }
    return last;
  }
}

export function keyFrom(text: string) {
  return keyOf("", Buffer.from(text));
}

export function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString();
}
