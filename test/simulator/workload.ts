/**
 * A simulated client that reads, overwrites, blindly writes and deletes keys, and records its
 * writes for the history checker. Like the real client, it retries with the same operation ID.
 */

import type { NodeId } from "../../src/core/base/ids.ts";
import { keyOf } from "../../src/core/base/key.ts";
import type { Random } from "../../src/core/base/random.ts";
import type { Command, Result } from "../../src/core/commands.ts";
import type { CausalContext } from "../../src/core/versions/versions.ts";
import { nameOfOperation } from "./answers.ts";
import { standsOnW } from "./atlas.ts";
import type { WriteSeen } from "./checks.ts";
import type { World } from "./world.ts";

export interface ClientOptions {
  readonly world: World;
  readonly random: Random;
  readonly keys: readonly string[];
  readonly history: WriteSeen[];
  readonly name: string;
  readonly deadlineMs: number;
  readonly w?: number;
  readonly r?: number;
  /** Nodes that this client can reach; all by default. */
  readonly nodes?: readonly NodeId[];
  /** Chooses the TTL of a write. Default: 0 (no expiry). */
  readonly ttlMsOf?: (random: Random) => number;
}

interface Seen {
  readonly context: CausalContext;
  readonly values: readonly string[];
}

const avoidMs = 2_000;

export class SimClient {
  readonly #options: ClientOptions;
  readonly #avoidUntil = new Map<NodeId, number>();
  /** An index of `history` by value, extended on each read. */
  readonly #known = new Map<string, WriteSeen[]>();
  #looked = 0;
  #writes = 0;
  answered = 0;
  refused = 0;
  /** One message per failed attempt. */
  readonly refusals: string[] = [];
  readonly wrongs: string[] = [];

  constructor(options: ClientOptions) {
    this.#options = options;
  }

  /** Performs one random operation. */
  async act(): Promise<void> {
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

  async read(key: string): Promise<Seen | undefined> {
    const { r, deadlineMs } = this.#options;
    const began = this.#options.world.timeline.now;
    const result = await this.#ask(() => ({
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
    this.#judge(key, values, { began, repeated: new Set(repeated.map(nameOfOperation)) });
    return { context: result.context, values };
  }

  /**
   * Checks that each value was written to the key, was not rejected and has not expired. Retried
   * writes are exempt from the expiry check, because each attempt restarts the TTL.
   */
  #judge(
    key: string,
    values: readonly string[],
    { began, repeated }: { readonly began: number; readonly repeated: ReadonlySet<string> },
  ): void {
    const { history } = this.#options;
    for (; this.#looked < history.length; this.#looked++) {
      const write = history[this.#looked];
      if (write?.value === undefined) continue;
      const others = this.#known.get(write.value) ?? [];
      this.#known.set(write.value, [...others, write]);
    }
    for (const value of values) {
      const writes = this.#known.get(value) ?? [];
      const isKnown = writes.some((write) => write.key === key && write.outcome !== "failed");
      if (!isKnown) this.wrongs.push(`${key}: ${value} was read and never written`);
      const isOver = writes.some(
        ({ expiresAt = began, operation = "" }) => expiresAt < began && !repeated.has(operation),
      );
      if (isOver) this.wrongs.push(`${key}: ${value} was read after it had expired`);
    }
  }

  /** Overwrites the values in `seen`, or writes blindly if it is undefined. */
  async write(key: string, seen: Seen | undefined): Promise<WriteSeen> {
    const value = `${this.#options.name}.${++this.#writes}`;
    return this.#put(key, value, seen);
  }

  async delete(key: string, seen: Seen): Promise<WriteSeen> {
    return this.#put(key, undefined, seen);
  }

  async #put(key: string, value: string | undefined, seen: Seen | undefined): Promise<WriteSeen> {
    const { history, world, random, deadlineMs, w } = this.#options;
    const write: WriteSeen = { key, value, knew: seen?.values ?? [], outcome: "maybe" };
    history.push(write);
    const at = Math.floor(world.timeline.now);
    const nonce = random.below(2 ** 32);
    write.operation = nameOfOperation({ at, nonce });
    const ttlMs = value === undefined ? 0 : (this.#options.ttlMsOf?.(random) ?? 0);
    // The expiry time is unknown until the write is acknowledged.
    if (ttlMs > 0) write.expiresAt = Number.POSITIVE_INFINITY;
    let attempts = 0;
    const result = await this.#ask(() => ({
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
      // After a retry, a frozen node may still apply the first attempt and restart the TTL.
      if (ttlMs > 0 && attempts === 1) write.expiresAt = Math.ceil(world.timeline.now + ttlMs);
      if (result.acks < (w ?? world.w) && standsOnW(world)) {
        this.wrongs.push(`${key}: ${value} was acknowledged with ${result.acks} copies`);
      }
    }
    // After a retry, an earlier attempt may have been applied.
    else if (result?.kind === "failed" && result.applied === "no" && attempts === 1) {
      write.outcome = "failed";
    }
    return write;
  }

  /** Makes up to three attempts, each at a random node. */
  async #ask(command: () => Command): Promise<Result | undefined> {
    const { world, random } = this.#options;
    let last: Result | undefined;
    for (let attempt = 0; attempt < 3; attempt++) {
      const live = world.serving.filter((id) => (this.#options.nodes ?? world.ids).includes(id));
      // Like the real client, avoid nodes that recently timed out.
      const now = world.timeline.now;
      const prompt = live.filter((id) => (this.#avoidUntil.get(id) ?? 0) <= now);
      const choice = prompt.length > 0 ? prompt : live;
      if (choice.length === 0) return last;
      const node = choice[random.below(choice.length)]!;
      last = await world.request(node, command());
      if (last === undefined) this.#avoidUntil.set(node, world.timeline.now + avoidMs);
      if (last !== undefined && last.kind !== "failed") {
        this.answered += 1;
        return last;
      }
      this.refused += 1;
      const why = last === undefined ? "no answer" : `${last.code}: ${last.message}`;
      this.refusals.push(`${Math.round(world.timeline.now)} node ${node}: ${why}`);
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
