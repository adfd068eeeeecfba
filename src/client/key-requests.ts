/** The single-request operations on a bucket: builds requests from bytes and converts replies. */

import type { Key } from "../core/base/key.ts";
import type { ExpiringValue } from "../core/commands.ts";
import { clusterProtocolOf } from "../core/ring/ring-state.ts";
import type { Operation } from "../core/versions/operations.ts";
import { ClusterError } from "../errors.ts";
import type {
  BytesInput,
  CallOptions,
  DeleteOptions,
  Found,
  GetOptions,
  PutOptions,
  PutSiblingsOptions,
  SiblingInput,
  Stored,
} from "./api.ts";
import type { CallRequest } from "./call.ts";
import {
  checkExpiry,
  checkedContext,
  checkedKey,
  checkedQuorum,
  checkedSiblings,
  checkedSignal,
  checkedTimeout,
  checkedValue,
  toWireExpiry,
  toWireTtl,
} from "./input.ts";
import { builtInResolver, isCustomResolver } from "./resolvers.ts";
import {
  applyCustomResolver,
  applyResolver,
  findBucketResolver,
  foundFromReply,
  storedFromReply,
} from "./results.ts";
import type { ClientDeps } from "./scan.ts";

/** The options of a write, with the timestamp that `expire` preserves. */
export type WriteOptions = PutOptions & { readonly writtenAt?: number | undefined };

/** The operations from which all other key operations are built. Sessions implement them too. */
export interface ReadWriter {
  get(key: BytesInput, options: GetOptions): Promise<Found>;
  put(key: BytesInput, value: BytesInput, options: WriteOptions): Promise<Stored>;
  /** Deletes the values that `options.context` covers. */
  delete(key: BytesInput, options: DeleteOptions): Promise<Stored>;
  putSiblings(
    key: BytesInput,
    siblings: readonly SiblingInput[],
    options: PutSiblingsOptions,
  ): Promise<Stored>;
}

export class KeyRequests implements ReadWriter {
  readonly #deps: ClientDeps;
  readonly #name: string;

  constructor(name: string, deps: ClientDeps) {
    this.#name = name;
    this.#deps = deps;
  }

  async get(key: BytesInput, options: GetOptions): Promise<Found> {
    const { resolve } = options;
    const request = this.#readRequest(checkedKey(this.#name, key), options);
    const found = foundFromReply(await this.#deps.calls.run(request));
    if (resolve === undefined)
      return applyResolver(found, findBucketResolver(this.#deps.ring(), this.#name));
    if (isCustomResolver(resolve)) return applyCustomResolver(found, resolve);
    return applyResolver(found, builtInResolver(resolve));
  }

  async put(key: BytesInput, value: BytesInput, options: PutOptions): Promise<Stored> {
    const request = this.#writeRequest(checkedKey(this.#name, key), checkedValue(value), options);
    return storedFromReply(await this.#deps.calls.run(request));
  }

  async delete(key: BytesInput, options: DeleteOptions): Promise<Stored> {
    const request = this.#writeRequest(checkedKey(this.#name, key), undefined, options);
    return storedFromReply(await this.#deps.calls.run(request));
  }

  async putSiblings(
    key: BytesInput,
    siblings: readonly SiblingInput[],
    options: PutSiblingsOptions,
  ): Promise<Stored> {
    const older = checkedSiblings(siblings);
    const newest = older.pop()!;
    const expiring = { ...options, expiresAt: newest.expiresAt || Number.POSITIVE_INFINITY };
    const request = this.#writeRequest(checkedKey(this.#name, key), newest.value, expiring, older);
    return storedFromReply(await this.#deps.calls.run(request));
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
    options: WriteOptions,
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
        writtenAt: options.writtenAt,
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
    checkExpiry({ expiresAt, ttlMs });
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
export function newOperation(): Operation {
  return { at: Date.now(), nonce: Math.floor(Math.random() * 0x100000000), retried: false };
}
