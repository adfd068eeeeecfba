/**
 * The calls of HTTP and Redis, whose callers have no Everwrite client. Each method authorizes its arguments,
 * converts them to a command or a shared call (src/calls), and converts the result. It rejects with a
 * ClusterError. caller-requests.ts sends and repeats the commands.
 */

import { dateNow } from "../../../native-free-engine/base/real-timers.ts";
import { checkedKey, deadlineAfter } from "../../calls/arguments.ts";
import { deleteScannedKeys, type KeyPages } from "../../calls/clear.ts";
import { getCommand, putCommand, updateCommand, type WriteAttempt } from "../../calls/commands.ts";
import { Context } from "../../calls/context.ts";
import { type DroppedBucket, dropBucket } from "../../calls/drop-bucket.ts";
import { lookUpKeys } from "../../calls/lookup.ts";
import { newOperation } from "../../calls/operation-ids.ts";
import type { Pages } from "../../calls/pages.ts";
import { type ResolvedValue, resolveSiblings, versionOf, writtenOf } from "../../calls/siblings.ts";
import { statusJson } from "../../calls/status-json.ts";
import { expireOf, type NewExpiry } from "../../calls/transaction-operations.ts";
import { chooseWrite, replacementOf } from "../../calls/writes.ts";
import type { AdminCommandName, AdminReply } from "../../core/admin/command-table.ts";
import { invalidArgument, toError } from "../../errors.ts";
import type { Failed } from "../../model/base/failure.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { deadlineMsDefault } from "../../model/base/limits.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import { type Feature, supports } from "../../model/ring/features.ts";
import type { KeyOperation, OperationResult } from "../../model/updates/atomic.ts";
import type { RedisAtomic, RedisUpdate } from "../../model/updates/redis-update.ts";
import type { Condition, Update } from "../../model/updates/update.ts";
import { isExpireAtTime } from "../../model/updates/update.ts";
import type { Entry } from "../../model/versions/versions.ts";
import type {
  Command,
  PageEntry,
  PutCommand,
  Reservation,
  ResultCallback,
  SendTime,
  UpdateCommand,
} from "../../protocol/commands.ts";
import { atomicCommand } from "../../protocol/commands.ts";
import { foundOfEntry, hasViews } from "../../protocol/view-entries.ts";
import type { WatchHost } from "../../watch/watch-feed.ts";
import { authorizeCommand, type Caller } from "../auth/authorization.ts";
import { retryIfOverloaded, runBatches } from "./batches.ts";
import { CallerRequests } from "./caller-requests.ts";
import { expiryOfChange, expiryOfWrite } from "./expiry.ts";
import { fromTransactionResult, type IdempotentCall, toTransaction } from "./idempotent-writes.ts";
import { type ListingPage, type ListingQuery, listPage, listPages } from "./key-listing.ts";
import { lookUpEach, withOverloadRetries } from "./key-lookup.ts";
import { databaseBuckets } from "./redis-databases.ts";
import type { RequestService, SignedResult } from "./request-service.ts";
import { readTokenPage, type TokenListing, type TokenPage } from "./token-listing.ts";

export interface CallOptions {
  readonly r?: number | undefined;
  readonly w?: number | undefined;
  readonly strict?: boolean | undefined;
  readonly timeoutMs?: number | undefined;
  /** The ID of the reservation that a write uses and ends. */
  readonly reservation?: number | undefined;
}

export interface Write {
  /** The result of `authorizeWrite`. */
  readonly key: Key;
  /** Undefined for a delete. */
  readonly value: Uint8Array | undefined;
  /** Infinity for no expiry. May exceed ten years. Default: the bucket's TTL. */
  readonly ttlMs?: number | undefined;
  /** Unix milliseconds, or Infinity for never. Excludes `ttlMs`. */
  readonly expiresAt?: number | undefined;
  /** `expiresAt` repeats the expiry time that the caller read. */
  readonly followsExpiry?: true | undefined;
  /** The TTL record that gave the key that expiry time. */
  readonly ttlRecord?: PutCommand["ttlRecord"];
  /** The signed context of a read, or empty for that of an unwritten key. */
  readonly context?: Uint8Array | undefined;
  /** Write without reading first. Excludes `context`. */
  readonly isBlind?: boolean | undefined;
  /** Needs a consistent bucket, except that `unchanged` needs an ordinary one. Excludes `context` and `isBlind`. */
  readonly condition?: Condition | undefined;
  /** A caller that has closed its connection may have given up, and written on another node. */
  readonly hasCallerClosed?: () => boolean;
}

/** An entry of `writeMany`. */
export interface BatchWrite extends Omit<Write, "key"> {
  readonly key: Uint8Array;
}

type Target = Pick<Write, "key" | "hasCallerClosed">;

/** An update that changes a part of the key's value. */
export interface Change extends Target {
  /** Infinity for no expiry. Default: the key keeps its expiry time. */
  readonly ttlMs: number | undefined;
  /** Unix milliseconds, or Infinity for never. Excludes `ttlMs`. */
  readonly expiresAt: number | undefined;
  /** Applies only if the key is absent. Default: the bucket's TTL. */
  readonly initialTtlMs: number | undefined;
}

export interface Increment extends Change {
  readonly by: number;
}

export interface Patch extends Change {
  /** One JSON object. The key's owner validates it. */
  readonly fields: Uint8Array;
  /** Needs a consistent bucket. */
  readonly condition: Condition | undefined;
}

export interface Read extends SignedResult<"found">, ResolvedValue {
  /** Infinity for no expiry. Undefined if the key is absent. */
  readonly ttlMs: number | undefined;
}

/** The distinct keys of a Redis transaction. */
export interface RedisKeys extends Pick<RedisAtomic, "revisions"> {
  readonly keys: readonly Key[];
}

const deletesPerBatch = 128;

/** The operations of one authenticated caller. */
export class Operations {
  readonly #requests: RequestService;
  readonly #caller: Caller;
  readonly #idempotentCall: IdempotentCall | undefined;
  readonly #sender: CallerRequests;

  constructor(requests: RequestService, caller: Caller, idempotentCall?: IdempotentCall) {
    this.#requests = requests;
    this.#caller = caller;
    this.#idempotentCall = idempotentCall;
    this.#sender = new CallerRequests(requests, caller, idempotentCall);
  }

  /** Returns operations for one write of a key, or one transaction, which applies once for `call.key`. */
  withIdempotencyKey(bucket: string, call: IdempotentCall): Operations {
    if (!this.mayBeConsistent(bucket)) {
      const remedy =
        'omit the header, or create one under an unused name with "kvctl bucket create NAME --consistent"';
      throw invalidArgument(`Idempotency-Key needs a consistent bucket; ${remedy}`);
    }
    return new Operations(this.#requests, this.#caller, call);
  }

  async get(
    bucket: string,
    keyBytes: Uint8Array,
    options: CallOptions,
    reservation?: Reservation,
  ): Promise<Read> {
    const command = getCommand(checkedKey(bucket, keyBytes), options, {
      deadlineMs: timeoutMsOf(options),
      atOwner: reservation && true,
      reservation,
    });
    return this.resolveRead(bucket, await this.#sender.execute(command));
  }

  resolveRead(bucket: string, { result, context }: SignedResult<"found">): Read {
    const { value, expiresAt } = resolveSiblings(this.#requests.node.ring(), bucket, result);
    const ttlMs = expiresAt && Math.max(1, expiresAt - dateNow());
    return { result, context, value, ttlMs, expiresAt };
  }

  /**
   * Lets a watcher on this node follow the cluster. Throws FORBIDDEN first, because the polls of a
   * shared watcher may run as another caller.
   */
  watchHost(
    bucket: string,
    prefix: Uint8Array | undefined,
    keys: readonly Uint8Array[],
  ): WatchHost {
    this.#authorize({
      kind: "changes",
      node: this.#requests.node.id,
      watch: "",
      mode: "now",
      bucket,
      prefix,
      keys,
      position: undefined,
      epoch: 0,
      deadlineMs: deadlineMsDefault,
    });
    return this.#sender.watchHost();
  }

  /**
   * Reads the keys in batches. Returns a result for each, in input order, and never rejects. `check` sees
   * each read as it ends, and can throw to fail that key.
   */
  getMany(
    bucket: string,
    keys: readonly Uint8Array[],
    options: CallOptions,
    check?: (read: Read, index: number) => void,
  ): Promise<PromiseSettledResult<Read>[]> {
    return runBatches(this.#requests, [...keys.keys()], async (index) => {
      const attempt = () => this.get(bucket, keys[index]!, options);
      const read = await retryIfOverloaded(attempt, timeoutMsOf(options));
      check?.(read, index);
      return read;
    });
  }

  /**
   * Like `getMany`, but reads all keys at one instant, and yields their results in order. Yields none if
   * the bucket has no views. It stops at a damaged key, so that `getMany` can read the others.
   */
  async *getAtOneInstant(
    bucket: string,
    keys: readonly Uint8Array[],
    options: CallOptions,
  ): AsyncGenerator<PromiseSettledResult<Read>> {
    if (!hasViews(this.#requests.node.ring(), bucket)) return;
    const check = (key: Uint8Array): void =>
      this.#authorize(getCommand(checkedKey(bucket, key), options, { deadlineMs: 0 }));
    const toRead = (entry: PageEntry): Read =>
      this.resolveRead(bucket, { result: foundOfEntry(entry), context: entry.signedContext });
    yield* lookUpEach(keys, check, (valid) => this.lookUp(bucket, valid, options, true), toRead);
  }

  /** See `lookUpKeys`. The timeout applies to each page. */
  lookUp(
    bucket: string,
    keys: readonly Uint8Array[],
    options: CallOptions,
    wantsContexts: boolean,
  ): AsyncGenerator<readonly PageEntry[]> {
    const backend = withOverloadRetries(this.#sender.backend(() => timeoutMsOf(options)));
    return lookUpKeys(backend, bucket, keys, { wantsContexts, r: options.r });
  }

  /**
   * Runs `write` for each entry, in batches. Returns a result for each, in input order, and never
   * rejects. Entries with the same key run one after another, so the last one wins. The timeout
   * applies to each key.
   */
  writeMany(
    bucket: string,
    entries: readonly BatchWrite[],
    options: CallOptions,
  ): Promise<PromiseSettledResult<SignedResult<"stored">>[]> {
    const lastWrites = new Map<string, Promise<unknown>>();
    return runBatches(this.#requests, entries, async ({ key: keyBytes, ...fields }) => {
      const write = { ...fields, key: checkedKey(bucket, keyBytes) };
      const run = () => retryIfOverloaded(() => this.write(write, options), timeoutMsOf(options));
      const name = toMapKey(write.key);
      const stored = lastWrites.get(name)?.then(run, run) ?? run();
      lastWrites.set(name, stored);
      return stored;
    });
  }

  /** Deletes the keys as the client's `clear` does, and returns their number. */
  deleteAll(pages: KeyPages, options: CallOptions): Promise<number> {
    return deleteScannedKeys(pages, {
      batchSize: deletesPerBatch,
      deletePage: (keys) => this.#deletePage(keys, options),
      deleteKey: async (key) => {
        const attempt = () => this.write({ key, value: undefined }, options);
        return (await retryIfOverloaded(attempt, timeoutMsOf(options))).result;
      },
    });
  }

  /** Returns the keys that need an ordinary delete, which also reports a forbidden key or an invalid `w`. */
  async #deletePage(keys: readonly Key[], options: CallOptions): Promise<readonly Key[]> {
    const command = putCommand(keys[0]!, undefined, {}, { deadlineMs: 0 });
    const isForbidden = (key: Key): boolean =>
      authorizeCommand(this.#caller.principal, { ...command, key }) !== undefined;
    if (options.w !== undefined || keys.some(isForbidden)) return keys;
    const { node, keySampler, isDraining } = this.#requests;
    const deletes = isDraining ? undefined : node.executor.deleteKeys(keys);
    if (deletes === undefined) return keys;
    const { skipped, commits } = deletes;
    const failures = await Promise.all(
      [...commits].map((one) => new Promise<Failed | undefined>((resolve) => one.onEnd(resolve))),
    );
    // An ordinary delete succeeds if the failed commit was applied, and otherwise reports the cause.
    if (failures.some(Boolean)) return keys;
    for (const key of keys) if (!skipped.has(key)) keySampler.record(true, key.bucket, key.bytes);
    return keys.filter((key) => skipped.has(key));
  }

  /** Validates and authorizes a key, so that a forbidden write neither buffers its value nor reads. */
  authorizeWrite(bucket: string, keyBytes: Uint8Array, isDelete: boolean): Key {
    const key = checkedKey(bucket, keyBytes);
    this.#authorize(putCommand(key, isDelete ? undefined : keyBytes, {}, { deadlineMs: 0 }));
    return key;
  }

  supports(feature: Feature): boolean {
    return supports(this.#requests.node.ring(), feature);
  }

  isConsistent(bucket: string): boolean {
    return consistentBucketsOf(this.#requests.node.ring()).has(bucket);
  }

  /** True also for a Redis database, which its first write creates. The key's owner checks again. */
  mayBeConsistent(bucket: string): boolean {
    return this.isConsistent(bucket) || databaseBuckets.includes(bucket);
  }

  /**
   * In an ordinary bucket, supersedes the values that the context covers, or else those that the key
   * has. In a consistent bucket a context is a condition, and no write is repeated or merged.
   */
  async write(write: Write, options: CallOptions): Promise<SignedResult<"stored">> {
    const { key, value, context, condition } = write;
    const choice = chooseWrite({
      isDelete: value === undefined,
      hasCondition: condition !== undefined,
      isConsistent: this.#idempotentCall !== undefined || this.isConsistent(key.bucket),
      context,
      isBlind: write.isBlind,
      mayReadAtNode: true,
    });
    if (choice === "update") {
      const absent = context && ({ kind: "absent" } as const);
      return this.#update(
        write,
        replacementOf(value, expiryOfWrite(write), condition ?? absent),
        options,
      );
    }
    if (choice !== "put") return this.#overwrite(write, options, choice === "queued-delete");
    const command = putOf(write, options, this.#attemptOf(write, options));
    return this.#sender.executeWrite(command, write.hasCallerClosed, context);
  }

  /** The result's `count` is the new total. */
  async increment(increment: Increment, options: CallOptions): Promise<SignedResult<"stored">> {
    const update: Update = { kind: "increment", by: increment.by, ...expiryOfChange(increment) };
    return this.#update(increment, update, options);
  }

  async patch(patch: Patch, options: CallOptions): Promise<SignedResult<"stored">> {
    const { fields, condition } = patch;
    const update: Update = { kind: "patch", fields, condition, ...expiryOfChange(patch) };
    return this.#update(patch, update, options);
  }

  /** Sets the key's TTL; Infinity removes the expiry. The result's `count` is 0 if the key is absent. */
  async expire(
    target: Target,
    expiry: NewExpiry,
    options: CallOptions,
  ): Promise<SignedResult<"stored">> {
    const update = expireOf(expiry);
    const ring = this.#requests.node.ring();
    const needsTransaction =
      isExpireAtTime(update) &&
      this.#idempotentCall === undefined &&
      this.isConsistent(target.key.bucket);
    if (!needsTransaction) return this.#update(target, update, options);
    // This node evaluates a transaction, whereas an update would go to the leader without its expiry time.
    const command = updateCommand(target.key, update, options, this.#attemptOf(target, options));
    const transaction = toTransaction(command, ring);
    if (transaction.kind === "failed") throw toError(transaction);
    const { result } = await this.#sender.executeWrite(transaction, target.hasCallerClosed);
    return { result: fromTransactionResult(command, result, ring), context: undefined };
  }

  /** `operations` must not be empty. */
  async atomic(
    operations: readonly KeyOperation[],
    hasCallerClosed: () => boolean,
    options: CallOptions,
  ): Promise<readonly OperationResult[]> {
    const command = atomicCommand(operations, newOperation(), timeoutMsOf(options));
    return (await this.#sender.executeAtomic(command, hasCallerClosed)).result.results;
  }

  /** Deletes the keys that `listKeys` yields, then the bucket's settings. `name` must be valid. */
  dropBucket(name: string, listKeys: () => KeyPages, options: CallOptions): Promise<DroppedBucket> {
    return dropBucket(this, { name, clear: () => this.deleteAll(listKeys(), options) }, options);
  }

  /** Returns one page with a cursor. The timeout applies to the whole page. */
  listPage(query: ListingQuery & CallOptions): Promise<ListingPage> {
    const backend = this.#sender.backend(deadlineAfter(timeoutMsOf(query)));
    return listPage(backend, query, this.#requests.node.contextKeys.activeKeys);
  }

  /** Yields every page of a listing, each with its own timeout. Throws ABORTED once the caller has left. */
  listPages(query: ListingQuery & CallOptions, isAbandoned = (): boolean => false): Pages {
    const backend = this.#sender.backend(() => timeoutMsOf(query));
    return listPages(backend, query, isAbandoned);
  }

  async listByToken(listing: TokenListing): Promise<TokenPage> {
    if (listing.position === 0) {
      // The key index lists a few keys without visiting every partition.
      const { entries, next } = await this.listPage(listing);
      if (next === undefined) return { entries, next: 0 };
    }
    const backend = this.#sender.backend(() => deadlineMsDefault);
    return readTokenPage(backend, listing);
  }

  /**
   * Sends Redis commands to the key's leader, or runs them as a transaction over several keys, once.
   * Passes a failure to `answer` too. A write is refused as late if it cannot start within
   * `startWithinMs`.
   */
  runRedis(
    target: Key | RedisKeys,
    update: RedisUpdate,
    options: {
      timeoutMs: number;
      /** At least `timeoutMs`. */
      outcomeTimeoutMs: number;
      startWithinMs: number;
      hasCallerClosed: boolean;
      /** A transaction that writes is refused if this returns true at its last lock. */
      hasGivenUp?: () => boolean;
      /** The ID of the update's write group. */
      writeGroup?: number | undefined;
    },
    answer: ResultCallback,
  ): void {
    const { timeoutMs, startWithinMs, hasCallerClosed, hasGivenUp, writeGroup } = options;
    const deadlineMs = Math.floor(timeoutMs);
    let sent = update.isReadOnly
      ? undefined
      : this.#requests.sendTimeOf(deadlineMs, hasCallerClosed);
    if (sent !== undefined && startWithinMs < sent.deadlineAt)
      sent = { ...sent, deadlineAt: startWithinMs };
    const command =
      "revisions" in target
        ? { ...redisAtomicCommand(target, update, deadlineMs, sent), hasCallerClosed: hasGivenUp }
        : updateCommand(target, update, {}, { deadlineMs, sent, reservationId: writeGroup });
    this.#sender.run(command, undefined, answer, options.outcomeTimeoutMs);
  }

  /** Resolves the siblings of a listed key as `get` would. */
  resolveEntry({ key, versions: { siblings } }: Entry) {
    const values = siblings.map(({ value }) => value);
    const expiries = siblings.map(({ expiresAt }) => expiresAt);
    const found = { values, written: siblings.map(writtenOf), expiries };
    const resolved = resolveSiblings(this.#requests.node.ring(), key.bucket, found);
    return { values, version: versionOf(siblings), ...resolved };
  }

  async admin<Name extends AdminCommandName>(
    name: Name,
    args: object = {},
    options: CallOptions = {},
  ): Promise<AdminReply<Name>> {
    const deadlineMs = timeoutMsOf(options);
    const command = { kind: "admin", name, arguments: JSON.stringify(args), deadlineMs } as const;
    return JSON.parse((await this.#sender.execute(command)).result.json);
  }

  /** Returns what `kvctl status --json` prints. */
  async status(): Promise<object> {
    return statusJson(await this.admin("status", { skipSlowNodes: true }));
  }

  /** Reads the key and supersedes the values that it finds. */
  async #overwrite(
    write: Write,
    options: CallOptions,
    isQueuedDelete: boolean,
  ): Promise<SignedResult<"stored">> {
    const { key, hasCallerClosed } = write;
    const { r, w, strict = false } = options;
    const { deadlineMs: timeoutMs, sent, reservationId } = this.#attemptOf(write, options);
    const commandOf = (deadlineMs: number): PutCommand | UpdateCommand => {
      // `executeWrite` takes a new ID only for a caller that still waits.
      const renewsId = sent?.caller === "waiting" && hasCallerClosed?.() === false;
      const attempt = { deadlineMs, sent, reservationId, renewsId };
      return isQueuedDelete
        ? updateCommand(key, { kind: "delete", condition: undefined }, options, attempt)
        : putOf(write, options, attempt, { r, isOnlyAttempt: true });
    };
    const { stored, isSuperseded } = await this.#requests.overwriteRetries.run({
      group: `${r} ${w} ${strict} ${timeoutMs} ${toMapKey(key)}`,
      timeoutMs,
      attempt: (deadlineMs) => this.#sender.executeWrite(commandOf(deadlineMs), hasCallerClosed),
    });
    // The other write's context would let this caller supersede a value that it has not read.
    return isSuperseded ? { result: stored.result, context: undefined } : stored;
  }

  /** Sends an update to the key's owner, once. */
  #update(target: Target, update: Update, options: CallOptions): Promise<SignedResult<"stored">> {
    const attempt = this.#attemptOf(target, options, update.kind === "patch");
    const command = updateCommand(target.key, update, options, attempt);
    return this.#sender.executeWrite(command, target.hasCallerClosed);
  }

  #attemptOf({ hasCallerClosed }: Target, options: CallOptions, renewsId = false): WriteAttempt {
    const deadlineMs = timeoutMsOf(options);
    const sent = this.#requests.sendTimeOf(deadlineMs, hasCallerClosed?.() === true);
    return { deadlineMs, sent, reservationId: options.reservation, renewsId };
  }

  /** Throws FORBIDDEN unless the caller may run the command. */
  #authorize(command: Command): void {
    const refusal = this.#requests.authorize(this.#caller, command);
    if (refusal !== undefined) throw toError(refusal);
  }
}

/** Decodes the base64url form of a signed context. Throws CONTEXT_INVALID. */
export function parseContext(text: string): Uint8Array {
  return Context.parse(text).bytes;
}

function timeoutMsOf({ timeoutMs = deadlineMsDefault }: CallOptions): number {
  return Math.round(timeoutMs);
}

function putOf(
  write: Write,
  { w, strict }: CallOptions,
  attempt: WriteAttempt,
  readFirst?: PutCommand["readFirst"],
): PutCommand {
  const { key, value, followsExpiry, ttlRecord } = write;
  const { ttlMs, expiresAt } = expiryOfWrite(write);
  const options = { w, strict, ttlMs, expiresAt, followsExpiry, ttlRecord, readFirst };
  return putCommand(key, value, options, attempt);
}

function redisAtomicCommand(
  { keys, revisions }: RedisKeys,
  update: RedisUpdate,
  deadlineMs: number,
  sent: SendTime | undefined,
): Command {
  const gets = keys.map((key) => ({ key, update: undefined, condition: undefined }));
  return { ...atomicCommand(gets, newOperation(), deadlineMs), redis: { update, revisions }, sent };
}
