/** The single-request operations on a bucket: builds requests from bytes and converts replies. */

import type { Key } from "../core/base/key.ts";
import type { ExpiringValue, PutCommand } from "../core/commands.ts";
import { clusterProtocolOf } from "../core/ring/ring-state.ts";
import { ClusterError } from "../errors.ts";
import type {
  BytesInput,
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
  toWireExpiry,
  toWireTtl,
} from "./input.ts";
import { newOperation } from "./operation-ids.ts";
import { builtInResolver, isCustomResolver } from "./resolvers.ts";
import {
  applyCustomResolver,
  applyResolver,
  findBucketResolver,
  foundFromReply,
  storedFromReply,
} from "./results.ts";
import type { ClientDeps } from "./scan-pages.ts";

/** The options of a write, with the internal ones that `expire` and `set` use. */
export type WriteOptions = PutOptions & Pick<PutCommand, "writtenAt" | "readFirst">;

/** The options of a read, with the internal one that sessions use. */
export type ReadOptions = GetOptions & { readonly withWatermark?: boolean };

/** The operations from which all other key operations are built. Sessions implement them too. */
export interface ReadWriter {
  /** Whether a put may use `readFirst`, which leaves the read of the context to the node. */
  readonly supportsReadFirst: boolean;
  get(key: BytesInput, options: ReadOptions): Promise<Found>;
  /**
   * Takes a validated key and value, and does not copy them. An undefined value deletes the values
   * that `options.context` covers. May throw synchronously.
   */
  put(key: Key, value: Uint8Array | undefined, options: WriteOptions): Promise<Stored>;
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

  get supportsReadFirst(): boolean {
    const ring = this.#deps.ring();
    return ring !== undefined && clusterProtocolOf(ring) >= 2;
  }

  get(key: BytesInput, options: ReadOptions): Promise<Found> {
    try {
      const { resolve } = options;
      const request = this.#readRequest(checkedKey(this.#name, key), options);
      return this.#deps.calls
        .run(request)
        .then((reply) => this.#resolve(foundFromReply(reply), resolve));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  #resolve(found: Found, resolve: GetOptions["resolve"]): Found {
    if (resolve === undefined)
      return applyResolver(found, findBucketResolver(this.#deps.ring(), this.#name));
    if (isCustomResolver(resolve)) return applyCustomResolver(found, resolve);
    return applyResolver(found, builtInResolver(resolve));
  }

  put(key: Key, value: Uint8Array | undefined, options: WriteOptions): Promise<Stored> {
    return this.#deps.calls.run(this.#writeRequest(key, value, options)).then(storedFromReply);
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

  #readRequest(key: Key, options: ReadOptions): CallRequest {
    return {
      command: {
        kind: "get",
        key,
        r: checkedQuorum("r", options.r),
        strict: options.strict === true,
        deadlineMs: 0,
        trace: options.trace === true,
        watermark: options.withWatermark ? "wanted" : "unwanted",
      },
      position: key,
      signedContext: undefined,
      preferred: 0,
      timeoutMs: checkedTimeout(options.timeoutMs, this.#deps.timeoutMs),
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
        readFirst: options.readFirst,
        operation: newOperation(),
        w: checkedQuorum("w", options.w),
        strict: options.strict === true,
        deadlineMs: 0,
        trace: options.trace === true,
      },
      position: key,
      signedContext: context?.bytes,
      preferred: context?.fastest ?? 0,
      timeoutMs: checkedTimeout(options.timeoutMs, this.#deps.timeoutMs),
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
}
