/** Implements `Bucket`: validates arguments, builds requests and converts replies. */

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
  NamedBucket,
  PutOptions,
  PutSiblingsOptions,
  ScanOptions,
  Session,
  SiblingInput,
  Stored,
} from "./api.ts";
import type { Request } from "./call.ts";
import type { Calls } from "./calls.ts";
import { inLanes } from "./concurrency.ts";
import type { Answer } from "./connection.ts";
import type { Increments } from "./increment.ts";
import {
  checkOptions,
  contextFrom,
  deadlineAfter,
  expiryFrom,
  keyFrom,
  listFrom,
  quorumFrom,
  siblingsFrom,
  signalFrom,
  timeoutFrom,
  ttlFrom,
  valueFrom,
} from "./input.ts";
import { foundFrom, resolvedAs, resolvedBy, resolverOf, storedFrom } from "./results.ts";
import { scanAll } from "./scan.ts";
import { ClusterSession } from "./session.ts";
import { type ReadWriter, readOptions, Update, type UpdateParts } from "./update.ts";

export interface BucketParts extends UpdateParts {
  readonly calls: Calls;
  readonly timeoutMs: number;
  readonly increments: Increments;
  newOperation(): Operation;
}

export class ClusterBucket implements NamedBucket {
  readonly #parts: BucketParts;
  readonly #name: string;

  constructor(name: string, parts: BucketParts) {
    this.#name = name;
    this.#parts = parts;
  }

  async get(key: BytesInput, options: GetOptions = {}): Promise<Found> {
    checkOptions("get", options);
    const request = this.#reading(keyFrom(this.#name, key), options);
    return this.#found(await this.#parts.calls.run(request), options);
  }

  async put(key: BytesInput, object: BytesInput, options: PutOptions = {}): Promise<Stored> {
    checkOptions("put", options);
    const request = this.#writing(keyFrom(this.#name, key), valueFrom(object), options);
    return storedFrom(await this.#parts.calls.run(request));
  }

  async delete(key: BytesInput, options: DeleteOptions = {}): Promise<Stored> {
    checkOptions("delete", options);
    const place = keyFrom(this.#name, key);
    let known = options;
    if (options.context === undefined) {
      const left = deadlineAfter(this.#timeoutOf(options));
      const { context } = await this.#get(place, readOptions(options));
      known = { ...options, context, timeoutMs: left() };
    }
    return storedFrom(await this.#parts.calls.run(this.#writing(place, undefined, known)));
  }

  async update(
    key: BytesInput,
    merge: (values: Uint8Array[]) => BytesInput,
    options: GetOptions & PutOptions = {},
  ): Promise<Stored> {
    return this.#newUpdate(this, key, options).run(merge);
  }

  async increment(key: BytesInput, by = 1, options: GetOptions & PutOptions = {}): Promise<number> {
    return this.#parts.increments.add(this.#newUpdate(this, key, options), by);
  }

  async putSiblings(
    key: BytesInput,
    siblings: readonly SiblingInput[],
    options: PutSiblingsOptions = {},
  ): Promise<Stored> {
    checkOptions("putSiblings", options);
    const older = siblingsFrom(siblings);
    const newest = older.pop()!;
    const expiring = { ...options, expiresAt: newest.expiresAt || Number.POSITIVE_INFINITY };
    const request = this.#writing(keyFrom(this.#name, key), newest.value, expiring, older);
    return storedFrom(await this.#parts.calls.run(request));
  }

  async getMany(keys: readonly BytesInput[], options: GetOptions = {}): Promise<Found[]> {
    checkOptions("getMany", options);
    const places = listFrom(keys).map((key) => keyFrom(this.#name, key));
    const left = deadlineAfter(this.#timeoutOf(options));
    return inLanes(places, (place) => this.#get(place, { ...options, timeoutMs: left() }));
  }

  scan(options: ScanOptions = {}): AsyncIterable<[key: Uint8Array, found: Found]> {
    return scanAll(this.#parts, this.#name, options);
  }

  session(token?: string): Session {
    const { timeoutMs, ring, increments } = this.#parts;
    const newUpdate = this.#newUpdate.bind(this);
    const n = (): number => ring()?.n ?? 1;
    return new ClusterSession({ bucket: this, timeoutMs, n, increments, newUpdate }, token);
  }

  #newUpdate(target: ReadWriter, key: BytesInput, options: GetOptions & PutOptions): Update {
    return new Update(this.#parts, target, keyFrom(this.#name, key), options);
  }

  async #get(key: Key, options: GetOptions): Promise<Found> {
    return this.#found(await this.#parts.calls.run(this.#reading(key, options)), options);
  }

  #found(answer: Answer, options: GetOptions): Found {
    const found = foundFrom(answer);
    if (options.resolve !== undefined) return resolvedBy(found, options.resolve);
    return resolvedAs(found, resolverOf(this.#parts.ring(), this.#name));
  }

  #reading(key: Key, options: GetOptions): Request {
    return {
      command: {
        kind: "get",
        key,
        r: quorumFrom("r", options.r),
        strict: options.strict === true,
        deadlineMs: 0,
        trace: options.trace === true,
      },
      place: key,
      token: undefined,
      preferred: 0,
      timeoutMs: this.#timeoutOf(options),
      signal: signalFrom(options.signal),
    };
  }

  #writing(
    key: Key,
    value: Uint8Array | undefined,
    options: PutOptions,
    olderSiblings?: readonly ExpiringValue[],
  ): Request {
    const context = contextFrom(options.context);
    return {
      command: {
        kind: "put",
        key,
        context: undefined,
        value,
        ttlMs: ttlFrom(options.ttlMs),
        expiresAt: this.#expiryOf(options),
        olderSiblings,
        operation: this.#parts.newOperation(),
        w: quorumFrom("w", options.w),
        strict: options.strict === true,
        deadlineMs: 0,
        trace: options.trace === true,
      },
      place: key,
      token: context?.bytes,
      preferred: context?.fastest ?? 0,
      timeoutMs: this.#timeoutOf(options),
      signal: signalFrom(options.signal),
    };
  }

  #expiryOf({ expiresAt, ttlMs }: PutOptions): number | undefined {
    if (expiresAt === undefined) return undefined;
    if (ttlMs !== undefined) {
      throw new ClusterError("INVALID_ARGUMENT", "pass either ttlMs or expiresAt, not both");
    }
    const ring = this.#parts.ring();
    if (ring !== undefined && clusterProtocolOf(ring) >= 2) return expiryFrom(expiresAt);
    const problem = "expiresAt and putSiblings need cluster protocol 2";
    throw new ClusterError("PROTOCOL_UNSUPPORTED", `${problem}; upgrade every node, or use ttlMs`);
  }

  #timeoutOf({ timeoutMs }: CallOptions): number {
    return timeoutFrom(timeoutMs, this.#parts.timeoutMs);
  }
}
