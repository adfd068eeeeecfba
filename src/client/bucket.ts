/** Implements `Bucket`: validates arguments, builds requests and converts replies. */

import type { Key } from "../core/base/key.ts";
import type { ExpiringValue } from "../core/commands.ts";
import { clusterProtocolOf } from "../core/ring/ring-state.ts";
import type { Operation } from "../core/versions/operations.ts";
import { ClusterError, invalidArgument } from "../errors.ts";
import type {
  BytesInput,
  CallOptions,
  DeleteOptions,
  Found,
  GetOptions,
  NamedBucket,
  PutOptions,
  PutSiblingsOptions,
  ScanOptions,
  Session,
  SiblingInput,
  Stored,
} from "./api.ts";
import type { CallRequest } from "./call.ts";
import { mapConcurrently } from "./concurrency.ts";
import type { NodeReply } from "./connection.ts";
import type { Incrementer } from "./increment.ts";
import {
  checkedContext,
  checkedKey,
  checkedKeyList,
  checkedQuorum,
  checkedSiblings,
  checkedSignal,
  checkedTimeout,
  checkedValue,
  checkOptions,
  deadlineAfter,
  toWireExpiry,
  toWireTtl,
} from "./input.ts";
import {
  applyBucketResolver,
  applyCustomResolver,
  findBucketResolver,
  foundFromReply,
  storedFromReply,
} from "./results.ts";
import { scanBucket } from "./scan.ts";
import { ClusterSession } from "./session.ts";
import { type ReadWriter, readOptions, Update, type UpdateDeps } from "./update.ts";

export interface ClusterBucketDeps extends UpdateDeps {
  readonly incrementer: Incrementer;
}

export class ClusterBucket implements NamedBucket {
  readonly #deps: ClusterBucketDeps;
  readonly #name: string;

  constructor(name: string, deps: ClusterBucketDeps) {
    this.#name = name;
    this.#deps = deps;
  }

  async get(key: BytesInput, options: GetOptions = {}): Promise<Found> {
    checkOptions("get", options);
    const request = this.#readRequest(checkedKey(this.#name, key), options);
    return this.#resolveSiblings(await this.#deps.calls.run(request), options);
  }

  async put(key: BytesInput, object: BytesInput, options: PutOptions = {}): Promise<Stored> {
    checkOptions("put", options);
    const request = this.#writeRequest(checkedKey(this.#name, key), checkedValue(object), options);
    return storedFromReply(await this.#deps.calls.run(request));
  }

  async delete(key: BytesInput, options: DeleteOptions = {}): Promise<Stored> {
    checkOptions("delete", options);
    const parsedKey = checkedKey(this.#name, key);
    let writeOptions = options;
    if (options.context === undefined) {
      const remainingMs = deadlineAfter(this.#timeoutMsOf(options));
      const { context } = await this.#get(parsedKey, readOptions(options));
      writeOptions = { ...options, context, timeoutMs: remainingMs() };
    }
    const request = this.#writeRequest(parsedKey, undefined, writeOptions);
    return storedFromReply(await this.#deps.calls.run(request));
  }

  async update(
    key: BytesInput,
    merge: (values: Uint8Array[]) => BytesInput,
    options: GetOptions & PutOptions = {},
  ): Promise<Stored> {
    return this.#newUpdate(this, key, options).run(merge);
  }

  async increment(key: BytesInput, by = 1, options: GetOptions & PutOptions = {}): Promise<number> {
    return this.#deps.incrementer.add(this.#newUpdate(this, key, options), by);
  }

  async putSiblings(
    key: BytesInput,
    siblings: readonly SiblingInput[],
    options: PutSiblingsOptions = {},
  ): Promise<Stored> {
    checkOptions("putSiblings", options);
    const older = checkedSiblings(siblings);
    const newest = older.pop()!;
    const expiring = { ...options, expiresAt: newest.expiresAt || Number.POSITIVE_INFINITY };
    const request = this.#writeRequest(checkedKey(this.#name, key), newest.value, expiring, older);
    return storedFromReply(await this.#deps.calls.run(request));
  }

  async getMany(keys: readonly BytesInput[], options: GetOptions = {}): Promise<Found[]> {
    checkOptions("getMany", options);
    const parsedKeys = checkedKeyList(keys).map((key) => checkedKey(this.#name, key));
    const remainingMs = deadlineAfter(this.#timeoutMsOf(options));
    return mapConcurrently(parsedKeys, (parsedKey) =>
      this.#get(parsedKey, { ...options, timeoutMs: remainingMs() }),
    );
  }

  scan(options: ScanOptions = {}): AsyncIterable<[key: Uint8Array, found: Found]> {
    return scanBucket(this.#deps, this.#name, options);
  }

  session(token?: string): Session {
    const { timeoutMs, ring, incrementer } = this.#deps;
    const newUpdate = this.#newUpdate.bind(this);
    const n = (): number => ring()?.n ?? 1;
    return new ClusterSession({ bucket: this, timeoutMs, n, incrementer, newUpdate }, token);
  }

  #newUpdate(target: ReadWriter, key: BytesInput, options: GetOptions & PutOptions): Update {
    return new Update(this.#deps, target, checkedKey(this.#name, key), options);
  }

  async #get(key: Key, options: GetOptions): Promise<Found> {
    const reply = await this.#deps.calls.run(this.#readRequest(key, options));
    return this.#resolveSiblings(reply, options);
  }

  #resolveSiblings(reply: NodeReply, options: GetOptions): Found {
    const found = foundFromReply(reply);
    if (options.resolve !== undefined) return applyCustomResolver(found, options.resolve);
    return applyBucketResolver(found, findBucketResolver(this.#deps.ring(), this.#name));
  }

  #readRequest(key: Key, options: GetOptions): CallRequest {
    return {
      command: {
        kind: "get",
        key,
        r: checkedQuorum("r", options.r),
        strict: options.strict === true,
        deadlineMs: 0,
        trace: options.trace === true,
      },
      position: key,
      token: undefined,
      preferred: 0,
      timeoutMs: this.#timeoutMsOf(options),
      signal: checkedSignal(options.signal),
    };
  }

  #writeRequest(
    key: Key,
    value: Uint8Array | undefined,
    options: PutOptions,
    olderSiblings?: readonly ExpiringValue[],
  ): CallRequest {
    const context = checkedContext(options.context);
    return {
      command: {
        kind: "put",
        key,
        context: undefined,
        value,
        ttlMs: toWireTtl(options.ttlMs),
        expiresAt: this.#checkedExpiresAt(options),
        olderSiblings,
        operation: newOperation(),
        w: checkedQuorum("w", options.w),
        strict: options.strict === true,
        deadlineMs: 0,
        trace: options.trace === true,
      },
      position: key,
      token: context?.bytes,
      preferred: context?.fastest ?? 0,
      timeoutMs: this.#timeoutMsOf(options),
      signal: checkedSignal(options.signal),
    };
  }

  #checkedExpiresAt({ expiresAt, ttlMs }: PutOptions): number | undefined {
    if (expiresAt === undefined) return undefined;
    if (ttlMs !== undefined) {
      throw invalidArgument("pass either ttlMs or expiresAt, not both");
    }
    const ring = this.#deps.ring();
    if (ring !== undefined && clusterProtocolOf(ring) >= 2) return toWireExpiry(expiresAt);
    const problem = "expiresAt and putSiblings need cluster protocol 2";
    throw new ClusterError("PROTOCOL_UNSUPPORTED", `${problem}; upgrade every node, or use ttlMs`);
  }

  #timeoutMsOf({ timeoutMs }: CallOptions): number {
    return checkedTimeout(timeoutMs, this.#deps.timeoutMs);
  }
}

/** Creates the operation ID that identifies a write across retries. */
function newOperation(): Operation {
  return { at: Date.now(), nonce: Math.floor(Math.random() * 0x100000000), retried: false };
}
