/**
 * Read-your-writes and monotonic reads. A session remembers the causal contexts it has seen for
 * each key, and repeats a stale read with a larger quorum. If all reachable replicas are stale, the
 * read fails with SESSION_NOT_SATISFIED.
 */

import { decodeUnverifiedContext } from "../core/protocol/context-token.ts";
import { type CausalContext, includesContext } from "../core/versions/versions.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import type {
  Bucket,
  BytesInput,
  CallOptions,
  DeleteOptions,
  Found,
  GetOptions,
  PutOptions,
  PutSiblingsOptions,
  ScanOptions,
  Session,
  SiblingInput,
  Stored,
} from "./api.ts";
import { inLanes } from "./concurrency.ts";
import { Context } from "./context.ts";
import type { Increments } from "./increment.ts";
import { bytesOf, checkOptions, deadlineAfter, listFrom, timeoutFrom } from "./input.ts";
import { type ReadWriter, readOptions, type Update } from "./update.ts";

/** Above this many keys, the session evicts the least recently used. */
const keysMax = 10_000;

export interface SessionParts {
  readonly bucket: Bucket;
  readonly timeoutMs: number;
  /** The replication factor, which is the largest read quorum. */
  n(): number;
  readonly increments: Increments;
  /** An update that reads and writes through `session`, so it never builds on an older value. */
  newUpdate(session: ReadWriter, key: BytesInput, options: GetOptions & PutOptions): Update;
}

export class ClusterSession implements Session {
  readonly #parts: SessionParts;
  /** The contexts that later reads must include, by hex-encoded key. */
  readonly #seen = new Map<string, readonly Context[]>();

  constructor(parts: SessionParts, token?: string) {
    this.#parts = parts;
    if (token !== undefined) this.#restore(token);
  }

  get token(): string {
    const seen = [...this.#seen].map(([key, contexts]) => [key, contexts.map(String)]);
    return Buffer.from(JSON.stringify(seen)).toString("base64url");
  }

  async get(key: BytesInput, options: GetOptions = {}): Promise<Found> {
    const bytes = bytesOf(key, "key");
    const name = nameOf(bytes);
    const left = deadlineAfter(this.#timeoutOf(options));
    let found = await this.#parts.bucket.get(bytes, options);
    // Raise r by one at a time, because a read with r = n fails if any replica is down.
    for (let r = (options.r ?? 1) + 1; !this.#satisfies(name, found); r++) {
      if (r > this.#parts.n()) throw notSatisfied();
      found = await this.#parts.bucket
        .get(bytes, { ...options, r, timeoutMs: left() })
        .catch((cause: unknown) => {
          throw isUnanswered(cause) ? notSatisfied(cause) : cause;
        });
    }
    return this.#remember(name, found);
  }

  async put(key: BytesInput, object: BytesInput, options?: PutOptions): Promise<Stored> {
    const bytes = bytesOf(key, "key");
    return this.#remember(nameOf(bytes), await this.#parts.bucket.put(bytes, object, options));
  }

  async delete(key: BytesInput, options: DeleteOptions = {}): Promise<Stored> {
    checkOptions("delete", options);
    const bytes = bytesOf(key, "key");
    const left = deadlineAfter(this.#timeoutOf(options));
    const context = options.context ?? (await this.get(bytes, readOptions(options))).context;
    const more = { ...options, context, timeoutMs: left() };
    return this.#remember(nameOf(bytes), await this.#parts.bucket.delete(bytes, more));
  }

  async update(
    key: BytesInput,
    merge: (values: Uint8Array[]) => BytesInput,
    options: GetOptions & PutOptions = {},
  ): Promise<Stored> {
    return this.#parts.newUpdate(this, key, options).run(merge);
  }

  async increment(key: BytesInput, by = 1, options: GetOptions & PutOptions = {}): Promise<number> {
    return this.#parts.increments.add(this.#parts.newUpdate(this, key, options), by);
  }

  async putSiblings(
    key: BytesInput,
    siblings: readonly SiblingInput[],
    options?: PutSiblingsOptions,
  ): Promise<Stored> {
    const bytes = bytesOf(key, "key");
    const stored = await this.#parts.bucket.putSiblings(bytes, siblings, options);
    return this.#remember(nameOf(bytes), stored);
  }

  async getMany(keys: readonly BytesInput[], options: GetOptions = {}): Promise<Found[]> {
    checkOptions("getMany", options);
    const copies = listFrom(keys).map((key) => bytesOf(key, "key"));
    const left = deadlineAfter(this.#timeoutOf(options));
    return inLanes(copies, (key) => this.get(key, { ...options, timeoutMs: left() }));
  }

  scan(options?: ScanOptions): AsyncIterable<[key: Uint8Array, found: Found]> {
    return this.#parts.bucket.scan(options);
  }

  #timeoutOf({ timeoutMs }: CallOptions): number {
    return timeoutFrom(timeoutMs, this.#parts.timeoutMs);
  }

  #satisfies(name: string, found: Found): boolean {
    const seen = this.#seen.get(name) ?? [];
    const shown = openContext(found.context);
    return seen.every((context) => includesContext(shown, openContext(context)));
  }

  #remember<T extends { readonly context: Context }>(name: string, answer: T): T {
    const { context } = answer;
    const shown = openContext(context);
    const others = (this.#seen.get(name) ?? []).filter(
      (known) => !includesContext(shown, openContext(known)),
    );
    // Reinsert the key to keep the map in LRU order.
    this.#seen.delete(name);
    this.#seen.set(name, [...others, context]);
    const [oldest] = this.#seen.keys();
    if (this.#seen.size > keysMax && oldest !== undefined) this.#seen.delete(oldest);
    return answer;
  }

  #restore(token: string): void {
    try {
      const seen = JSON.parse(Buffer.from(token, "base64url").toString()) as [unknown, string[]][];
      for (const [key, contexts] of seen) {
        if (typeof key !== "string") throw new TypeError("session key must be a hex string");
        this.#seen.set(
          key,
          contexts.map((text) => Context.parse(text)),
        );
      }
    } catch (cause) {
      const message = "malformed session token; pass the value of `session.token`";
      throw new ClusterError("CONTEXT_INVALID", message, { cause });
    }
  }
}

function isUnanswered(error: unknown): boolean {
  return isClusterError(error, "QUORUM_UNAVAILABLE") || isClusterError(error, "READ_TIMEOUT");
}

function notSatisfied(cause?: unknown): ClusterError {
  return new ClusterError(
    "SESSION_NOT_SATISFIED",
    "the reachable replicas lack writes that this session has seen; retry when " +
      "more nodes are up, or read outside the session",
    { cause },
  );
}

function openContext({ bytes }: Context): CausalContext {
  return decodeUnverifiedContext(bytes);
}

function nameOf(key: Uint8Array): string {
  return Buffer.from(key).toString("hex");
}
