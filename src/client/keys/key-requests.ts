/** The single-request operations on a bucket: builds requests from bytes and converts replies. */

import { getCommand, putCommand, updateCommand } from "../../calls/commands.ts";
import type { Context } from "../../calls/context.ts";
import { builtInResolver, isCustomResolver } from "../../calls/resolvers.ts";
import { findBucketResolver } from "../../calls/siblings.ts";
import { replacementOf } from "../../calls/writes.ts";
import type { Key } from "../../model/base/key.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import { isDecimal } from "../../model/updates/counter.ts";
import { conditionOf, type Update } from "../../model/updates/update.ts";
import type {
  ExpiringValue,
  KeyCommand,
  PutCommand,
  Reservation,
} from "../../protocol/commands.ts";
import type {
  Found,
  GetOptions,
  PutOptions,
  PutSiblingsOptions,
  ReadWriteOptions,
  Stored,
} from "../api.ts";
import type { ClientDeps } from "../client-deps.ts";
import { checkExpiry, checkedContext } from "../convert/input.ts";
import {
  applyCustomResolver,
  applyResolver,
  foundFromReply,
  storedFromReply,
} from "../convert/results.ts";
import type { CallRequest, CallScope } from "../dispatch/call.ts";

/** The options of a write, with the internal ones that `set`, `modify` and `update` use. */
export type WriteOptions = PutOptions &
  Pick<
    PutCommand,
    "writtenAt" | "readFirst" | "role" | "followsExpiry" | "ttlRecord" | "reservationId"
  > &
  Pick<CallRequest, "isOverwrite">;

type UpdateOptions = ReadWriteOptions & Pick<PutCommand, "reservationId">;

/** The options of a read, with the internal ones that sessions and `modify` use. */
export type ReadOptions = GetOptions & {
  readonly withWatermark?: boolean;
  readonly atOwner?: true | undefined;
  readonly reservation?: Reservation | undefined;
};

export interface UpdateResult {
  readonly stored: Stored;
  /** The total after an increment. For a delete or an expire, 1 if the key had a value, else 0. */
  readonly count: number;
}

/** The operations from which all other key operations are built. Sessions implement them too. */
export interface ReadWriter {
  /** Whether a put may use `readFirst`, which leaves the read of the context to the node. */
  readonly mayReadAtNode: boolean;
  /** Whether the bucket is consistent, according to the client's ring. The ring may be stale. */
  readonly isConsistent: boolean;
  get(key: Key, options: ReadOptions, call: CallScope): Promise<Found>;
  /** Applies an update at the key's owner. */
  update(key: Key, update: Update, options: UpdateOptions, call: CallScope): Promise<UpdateResult>;
  /**
   * Takes a validated key and value, and does not copy them. An undefined value deletes the values
   * that `options.context` covers. May throw synchronously.
   */
  put(
    key: Key,
    value: Uint8Array | undefined,
    options: WriteOptions,
    call: CallScope,
  ): Promise<Stored>;
  putSiblings(
    key: Key,
    siblings: readonly ExpiringValue[],
    options: PutSiblingsOptions,
    call: CallScope,
  ): Promise<Stored>;
}

export class KeyRequests implements ReadWriter {
  readonly mayReadAtNode = true;
  readonly #deps: ClientDeps;
  readonly #name: string;

  constructor(name: string, deps: ClientDeps) {
    this.#name = name;
    this.#deps = deps;
  }

  /** The home data centre, if the bucket is consistent. */
  get home(): string | undefined {
    const ring = this.#name === "" ? undefined : this.#deps.ring();
    return ring && consistentBucketsOf(ring).get(this.#name)?.home;
  }

  get isConsistent(): boolean {
    return this.home !== undefined;
  }

  async update(
    key: Key,
    update: Update,
    options: UpdateOptions,
    call: CallScope,
  ): Promise<UpdateResult> {
    const command = updateCommand(key, update, options, {
      deadlineMs: 0,
      reservationId: options.reservationId,
      renewsId: !this.isConsistent,
    });
    const isOverwrite = (update.kind === "set" || update.kind === "delete") && !conditionOf(update);
    const reply = await this.#deps.calls.run(this.#request(command, call, undefined, isOverwrite));
    const { result } = reply;
    return {
      stored: storedFromReply(reply),
      count: (result.kind === "stored" && result.count) || 0,
    };
  }

  get(key: Key, options: ReadOptions, call: CallScope): Promise<Found> {
    try {
      const { resolve } = options;
      return this.#deps.calls
        .run(this.#readRequest(key, options, call))
        .then((reply) => this.#resolve(foundFromReply(reply, key.bytes), resolve));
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

  put(
    key: Key,
    value: Uint8Array | undefined,
    options: WriteOptions,
    call: CallScope,
  ): Promise<Stored> {
    const request = this.#writeRequest(key, value, options, call);
    if (request.signedContext?.length !== 0 || !this.isConsistent)
      return this.#deps.calls.run(request).then(storedFromReply);
    // An empty context covers no value, but a node would take it for an unconditional write.
    const update = replacementOf(value, options, { kind: "absent" });
    return this.update(key, update, options, call).then(({ stored }) => stored);
  }

  async putSiblings(
    key: Key,
    siblings: readonly ExpiringValue[],
    options: PutSiblingsOptions,
    call: CallScope,
  ): Promise<Stored> {
    const older = [...siblings];
    const newest = older.pop()!;
    const expiring = { ...options, expiresAt: newest.expiresAt || Number.POSITIVE_INFINITY };
    if (older.length === 0 && this.isConsistent) return this.put(key, newest.value, expiring, call);
    const request = this.#writeRequest(key, newest.value, expiring, call, older);
    return storedFromReply(await this.#deps.calls.run(request));
  }

  #readRequest(key: Key, options: ReadOptions, call: CallScope): CallRequest {
    const command = getCommand(key, options, {
      deadlineMs: 0,
      watermark: options.withWatermark ? "wanted" : "unwanted",
      atOwner: options.atOwner,
      reservation: options.reservation,
    });
    return this.#request(command, call);
  }

  #writeRequest(
    key: Key,
    value: Uint8Array | undefined,
    options: WriteOptions,
    call: CallScope,
    olderSiblings?: readonly ExpiringValue[],
  ): CallRequest {
    const context = checkedContext(options.context);
    if (options.expiresAt !== undefined) checkExpiry(options);
    const command = putCommand(key, value, options, {
      deadlineMs: 0,
      reservationId: options.reservationId,
      renewsId: !this.isConsistent,
      olderSiblings,
      // A node cannot tell an empty context from none.
      role:
        isDecimal(value) || options.role === "overwrite"
          ? (options.role ?? (context?.bytes.length === 0 ? "put" : undefined))
          : undefined,
    });
    return this.#request(command, call, context, options.isOverwrite);
  }

  #request(
    command: KeyCommand,
    { lane, deadline, signal }: CallScope,
    context?: Context,
    isOverwrite?: boolean,
  ): CallRequest {
    return {
      command,
      position: command.key,
      bucket: this,
      signedContext: context?.bytes,
      preferred: context?.fastest ?? 0,
      isOverwrite,
      lane,
      deadline,
      signal,
    };
  }
}
