/**
 * Implements `Bucket` for clients, named buckets and sessions: checks options, converts values and
 * passes each call to a backend (backends/backend.ts). Values are `unknown` here; the overloads in
 * api.ts give callers the type that their encoding produces.
 */

import {
  asAdmitted,
  type CallMemory,
  mayRefuseCalls,
  type RefusedIterator,
} from "../../native-free-engine/base/call-memory.ts";
import { copyForCaller } from "../../native-free-engine/base/copy-out.ts";
import {
  DELETE,
  isThenable,
  type ModifyFunction,
  missingResultMessage,
} from "../../native-free-engine/base/modify.ts";
import { rejecting } from "../../native-free-engine/base/rejecting.ts";
import { describeType } from "../../native-free-engine/base/text.ts";
import {
  decodeToModify,
  type KeyEncoding,
  type ValueCodec,
  viewCodec,
} from "../../native-free-engine/base/value-encoding.ts";
import { copyInputBytes, requiredWireTtl } from "../calls/arguments.ts";
import { checkedLogHead } from "../calls/log.ts";
import { isCustomResolver, lww, resolverNameOf } from "../calls/resolvers.ts";
import { findBucketResolver } from "../calls/siblings.ts";
import { checkedUpTo } from "../calls/trim-log.ts";
import { invalidArgument, invalidType } from "../errors.ts";
import type { Key } from "../model/base/key.ts";
import type {
  AtomicOperation,
  AtomicOptions,
  Bucket,
  BytesInput,
  ClearOptions,
  CountOptions,
  Deleted,
  DeleteOptions,
  EncodingOption,
  Found,
  GetOptions,
  IncrementOptions,
  KeyEncodingOption,
  KeyScanOptions,
  ModifyOptions,
  NumberOption,
  PatchOptions,
  PutOptions,
  PutSiblingsOptions,
  ReadOptions,
  ReadWriteOptions,
  ResumableScan,
  SetOptions,
  SiblingInput,
  Stored,
  Updated,
  UpdateFunction,
  Watch,
  WatchOptions,
  WriteResult,
} from "./api.ts";
import type { Backend } from "./backends/backend.ts";
import { ClientBackend } from "./backends/client-backend.ts";
import { ExecutorBackend } from "./backends/executor-backend.ts";
import {
  boundOptionNames,
  checkExpiry,
  checkedCodec,
  checkedCondition,
  checkedKeyEncoding,
  checkedKeyList,
  checkedOwnerCodec,
  checkedSiblings,
  checkedValue,
  checkIncrement,
  checkOptions,
  checkOwnerUpdate,
  checkSiblingList,
  copyOptions,
  type Method,
  readsNumbers,
} from "./convert/input.ts";
import { checkedKeyName, keyOfName } from "./convert/key-names.ts";
import { KeyPrefix } from "./convert/key-prefix.ts";
import {
  applyResolver,
  counterTotalFor,
  decodedFromScan,
  foundFromScan,
  mergedValues,
  numberFound,
  totalOf,
} from "./convert/results.ts";
import { type KeyScope, scopeKey } from "./key-scope.ts";
import {
  type BatchEntry,
  entryOptions,
  type PreparedWrite,
  parseEntries,
  parseKeys,
  runBatch,
} from "./keys/batch.ts";
import { type Outcome, reportIfDegraded } from "./keys/degraded.ts";
import { requestsOf } from "./keys/executor-requests.ts";
import type { ReadWriter } from "./keys/key-requests.ts";
import { ClusterSession } from "./keys/session.ts";
import { countSpecOf } from "./listings/count.ts";
import { LogDeletion } from "./listings/log-deletion.ts";
import { ClientLogReader } from "./listings/read-log.ts";
import type { RowFormat, ValueFormat } from "./listings/rows.ts";
import { scanBucket } from "./listings/scan.ts";
import type { BucketScan } from "./listings/scan-pages.ts";
import {
  checkOutsideTransaction,
  refusalInFunction,
  rejectedInFunction,
} from "./queue/function-context.ts";
import {
  batchBytesOf,
  batchKeyOverheadBytes,
  callOverheadBytes,
  type FunctionBytes,
  newBatchMemory,
  updateFunctionBytes,
} from "./queue/queue-memory.ts";
import type { Access, QueuedCall } from "./queue/queued-call.ts";
import { type ConvertRead, countingValues, decoded } from "./reads/read-task.ts";
import { keylessLane, laneOf } from "./timing/lane.ts";
import type {
  AppendOptions,
  LogReader,
  ReadLogOptions,
  TrimLogOptions,
} from "./transaction-api.ts";
import { onlyReads, runAppend, runAtomic } from "./transactions/atomic.ts";
import { runTransaction } from "./transactions/transaction-function.ts";
import {
  checkTransactionFunction,
  type TransactionFunction,
} from "./transactions/transaction-handle.ts";
import { incrementCombiner } from "./updates/increment-combiner.ts";
import { valueToModify } from "./updates/modify.ts";
import { overwriteCombiner } from "./updates/overwrite.ts";
import { checkedPatch, patchCombiner } from "./updates/patch.ts";
import { isFromConsistentKey } from "./updates/read-then-write.ts";
import {
  KeyUpdate,
  type Overwritten,
  type UpdateDeps,
  type UpdateTarget,
} from "./updates/update.ts";

type WithEncoding<Options> = Options & Partial<EncodingOption>;
type ReadValueOptions = WithEncoding<GetOptions<unknown>> & Partial<NumberOption>;

const noOptions = Object.freeze({});
const readMethods: ReadonlySet<Method> = new Set([
  "get",
  "getMany",
  "getNumber",
  "has",
  "ttl",
  "count",
]);

const keylessMethods: ReadonlySet<Method> = new Set([
  "transaction",
  "count",
  "clear",
  "trimLog",
  "deleteLog",
]);

/** The defaults of a client or bucket handle. */
export interface Encodings {
  readonly codec: ValueCodec;
  readonly keyEncoding: KeyEncoding;
}

export class ClusterBucket
  implements
    Omit<
      Bucket<unknown>,
      | "get"
      | "getMany"
      | "scan"
      | "keys"
      | "watch"
      | "atomic"
      | "prefix"
      | "transaction"
      | "readLog"
    >
{
  readonly #deps: UpdateDeps;
  readonly #name: string;
  readonly #encodings: Encodings;
  readonly #requests: ReadWriter;
  readonly #target: UpdateTarget;
  readonly #backend: Backend;
  readonly #session: ClusterSession | undefined;
  readonly #prefix: KeyPrefix;
  #scope: KeyScope | undefined;

  constructor(
    name: string,
    deps: UpdateDeps,
    encodings: Encodings,
    session?: ClusterSession,
    prefix: KeyPrefix = KeyPrefix.none,
  ) {
    this.#name = name;
    this.#deps = deps;
    this.#encodings = encodings;
    this.#requests = session ?? requestsOf(name, deps);
    this.#target = { deps, bucket: name, requests: this.#requests, session };
    // A session must see the context of each result.
    this.#backend =
      deps.executor && !session
        ? new ExecutorBackend(this.#target, deps.executor)
        : new ClientBackend(this.#target);
    this.#session = session;
    this.#prefix = prefix;
  }

  get [scopeKey](): KeyScope {
    this.#scope ??= {
      deps: this.#deps,
      bucket: this.#name,
      prefix: this.#prefix,
      codec: this.#encodings.codec,
      read: (key, limits) =>
        rejecting(() =>
          asAdmitted(() => this.#backend.read(key, key, limits, viewCodec, (found) => found)),
        ),
      runOperations: (operations, limits) => this.#backend.runOperations(operations, limits),
      isConsistent: ({ context }) => this.#requests.isConsistent || isFromConsistentKey(context),
    };
    return this.#scope;
  }

  prefix(prefix: BytesInput, options: Partial<EncodingOption> = noOptions): ClusterBucket {
    checkOptions("prefix", options);
    const encodings = { ...this.#encodings, codec: this.#codecOf(options) };
    const whole = this.#prefix.extend(this.#name, prefix);
    return new ClusterBucket(this.#name, this.#deps, encodings, this.#session, whole);
  }

  // Most calls are not async functions, which saves about 300 bytes for each waiting call.
  get(key: BytesInput, options: ReadValueOptions = noOptions): Promise<Found<unknown>> {
    return this.#call("get", options, () => {
      const copy = copyOf(options);
      if (readsNumbers(copy)) return this.#read(key, copy as ReadOptions, numberFound);
      return this.#read(key, withByteResolver(copy, this.#codecOf(copy), key), decoded);
    });
  }

  put(
    key: BytesInput,
    value: unknown,
    options: WithEncoding<PutOptions> = noOptions,
  ): Promise<Stored> {
    return this.#call("put", options, () => {
      return this.#prepareWrite("put", key, value, copyOf(options)).send();
    });
  }

  set(
    key: BytesInput,
    value: unknown,
    options: WithEncoding<SetOptions> = noOptions,
  ): Promise<Stored> {
    return this.#call("set", options, () => {
      const stored = this.#prepareWrite("set", key, value, copyOf(options)).send();
      return reportIfDegraded(stored, key, options);
    });
  }

  delete(key: BytesInput, rawOptions: DeleteOptions = noOptions): Promise<Deleted> {
    return this.#call("delete", rawOptions, () => {
      const options = copyOf(rawOptions);
      const name = this.#nameOf(key);
      if (checkedCondition(options) || options.context === undefined)
        return reportIfDegraded(this.#deleteAll(name, options), key, options);
      return this.#put(name, undefined, options).then((stored) => ({
        ...stored,
        // In a consistent bucket, only the delete of a value has a version.
        existed: isFromConsistentKey(stored.context) ? stored.version !== undefined : undefined,
      }));
    });
  }

  del(key: BytesInput, options?: DeleteOptions): Promise<Deleted> {
    return this.delete(key, options);
  }

  has(key: BytesInput, options: ReadOptions = noOptions): Promise<boolean> {
    return this.#call("has", options, () => {
      return this.#read(key, copyOf(options), hasValue);
    });
  }

  getNumber(key: BytesInput, options: ReadOptions = noOptions): Promise<number | undefined> {
    return this.#call("getNumber", options, () => {
      return this.#read(key, copyOf(options), totalOf);
    });
  }

  ttl(key: BytesInput, options: ReadOptions = noOptions): Promise<number | undefined> {
    return this.#call("ttl", options, () => {
      return this.#runUpdate(key, "read", options, (update) => update.readTtl()).then(bareValue);
    });
  }

  expire(key: BytesInput, ttlMs: number, options: ReadWriteOptions = noOptions): Promise<boolean> {
    return this.#call("expire", options, () => {
      requiredWireTtl(ttlMs);
      return this.#runUpdate(key, "update", options, (update) => update.expire(ttlMs)).then(
        bareValue,
      );
    });
  }

  modify(
    key: BytesInput,
    fn: ModifyFunction<unknown>,
    options: WithEncoding<ModifyOptions<unknown>> = noOptions,
  ): Promise<unknown> {
    return this.#call("modify", options, async () => {
      checkFunction("modify", fn);
      checkExpiry(options);
      const codec = this.#codecOf(options);
      let written: Uint8Array | undefined;
      let staysAbsent = false;
      const change = (found: Found) => {
        const current = valueToModify(key, found, codec.isText === true);
        return encodeResult(fn(current && decodeToModify(codec, current, key)), (value) => {
          staysAbsent = value === undefined;
          if (staysAbsent && current !== undefined) throw invalidType(missingResultMessage);
          written =
            staysAbsent || value === DELETE
              ? undefined
              : checkedValue(codec.encode(value, key, current && [current]));
          return written;
        });
      };
      await this.#runUpdate(
        key,
        "update",
        withByteResolver(options, codec, key),
        (update) => update.modify(change, () => staysAbsent),
        updateFunctionBytes,
      );
      return written && codec.decode(copyForCaller(written), key);
    });
  }

  update(
    key: BytesInput,
    merge: UpdateFunction<unknown>,
    options: WithEncoding<GetOptions<unknown> & PutOptions> = noOptions,
  ): Promise<Updated<unknown>> {
    return this.#call("update", options, async () => {
      checkFunction("update", merge);
      const codec = this.#codecOf(options);
      let written: Uint8Array | undefined;
      const change = (found: Found) => {
        const total = counterTotalFor(codec, found);
        const stored = mergedValues(found);
        const values =
          total === undefined ? stored.map((bytes) => decodeToModify(codec, bytes, key)) : [total];
        return encodeResult(merge(values), (value) => {
          const isDelete = value === undefined || value === DELETE;
          written = isDelete ? undefined : checkedValue(codec.encode(value, key, stored));
          return written;
        });
      };
      const stored = await this.#runUpdate(
        key,
        "update",
        withByteResolver(options, codec, key),
        (update) => update.run(change),
        updateFunctionBytes,
      );
      // The getter is not enumerable, so the result prints and serializes like that of any write.
      const get = () => written && codec.decode(copyForCaller(written), key);
      return Object.defineProperty({ ...stored }, "value", { get }) as Updated<unknown>;
    });
  }

  increment(
    key: BytesInput,
    by = 1,
    options: WithEncoding<IncrementOptions> = noOptions,
  ): Promise<number> {
    return this.#call("increment", options, () => {
      const name = this.#nameOf(key);
      checkIncrement(by, options);
      checkedOwnerCodec("increment", options.valueEncoding, this.#encodings.codec);
      const isLww = findBucketResolver(this.#deps.ring(), this.#name) === lww;
      if ((isLww && !this.#requests.isConsistent) || options.resolve !== undefined) {
        const problem = "an lww bucket or a resolve option would discard concurrent increments";
        throw invalidArgument(`${problem}; use a counter bucket or no resolver`);
      }
      const total = this.#backend.update(name, incrementCombiner, by, copyOf(options));
      return reportIfDegraded(total, key, options).then(bareValue);
    });
  }

  patch(
    key: BytesInput,
    fields: unknown,
    options: WithEncoding<PatchOptions> = noOptions,
  ): Promise<Stored> {
    return this.#call("patch", options, () => {
      const name = this.#nameOf(key);
      checkOwnerUpdate(options);
      checkedCondition(options);
      const codec = checkedOwnerCodec("patch", options.valueEncoding, this.#encodings.codec);
      const patch = checkedPatch(key, fields, codec);
      const stored = this.#backend.update(name, patchCombiner, patch, copyOf(options));
      return reportIfDegraded(stored, key, options);
    });
  }

  atomic(
    operations: readonly AtomicOperation<unknown>[],
    options: WithEncoding<AtomicOptions> = {},
  ): Promise<object[]> {
    const start = () => runAtomic(this[scopeKey], operations, options, this.#codecOf(options));
    return this.#call("atomic", options, start, !onlyReads(operations));
  }

  transaction(fn: TransactionFunction, options: AtomicOptions = noOptions): Promise<unknown> {
    return this.#call("transaction", options, () => {
      checkTransactionFunction(fn);
      return runTransaction(this[scopeKey], fn, options);
    });
  }

  append(
    log: BytesInput,
    value: unknown,
    options: WithEncoding<AppendOptions> = noOptions,
  ): Promise<number> {
    return this.#call("append", options, () => {
      const input = { ...copyOf(options), type: "append", key: log, value } as const;
      return runAppend(this[scopeKey], input, options);
    });
  }

  readLog(log: BytesInput, options: WithEncoding<ReadLogOptions> = noOptions): LogReader {
    this.#checkListing("readLog", options);
    return (
      this.#refusedListing() ??
      new ClientLogReader(this[scopeKey], log, options, this.#codecOf(options))
    );
  }

  trimLog(log: BytesInput, options: Partial<TrimLogOptions> = noOptions): Promise<number> {
    return this.#call("trimLog", options, () =>
      this.#deleteEntries(log, checkedUpTo(options.upTo), options),
    );
  }

  deleteLog(log: BytesInput, options: AtomicOptions = noOptions): Promise<number> {
    return this.#call("deleteLog", options, () => this.#deleteEntries(log, undefined, options));
  }

  #deleteEntries(
    log: BytesInput,
    upTo: number | undefined,
    options: AtomicOptions,
  ): Promise<number> {
    const head = checkedLogHead(this.#name, this.#prefix.add(log));
    return new LogDeletion(this[scopeKey], head, upTo, options).start();
  }

  putSiblings(
    key: BytesInput,
    siblings: readonly SiblingInput<unknown>[],
    options: WithEncoding<PutSiblingsOptions> = {},
  ): Promise<Stored> {
    return this.#call("putSiblings", options, () => {
      checkSiblingList(siblings);
      const codec = this.#codecOf(options);
      const encoded = checkedSiblings(siblings, (value) => codec.encode(value, key));
      const bytes = encoded.reduce((sum, { value }) => sum + callOverheadBytes + value.length, 0);
      const copy = copyOf(options);
      const run = (call: QueuedCall) =>
        this.#requests.putSiblings(this.#keyOf(call), encoded, copy, call);
      const name = this.#nameOf(key);
      return this.#backend.runTask({ name, access: "write", bytes, options, task: { run } });
    });
  }

  getMany(
    keys: readonly BytesInput[],
    rawOptions: ReadValueOptions = {},
  ): Promise<Found<unknown>[]> {
    return this.#call("getMany", rawOptions, async () => {
      const options = copyOf(rawOptions);
      const inputs = checkedKeyList(keys);
      const memory = newBatchMemory();
      const wholeKeys: BytesInput[] = [];
      const names = inputs.map((key) => {
        const wholeKey = this.#prefix.add(key);
        const name = checkedKeyName(this.#name, wholeKey);
        memory.addItems(batchKeyOverheadBytes + name.length);
        wholeKeys.push(typeof wholeKey === "string" ? wholeKey : copyInputBytes(wholeKey, "key"));
        return name;
      });
      const refusal = this.#checkRoom("read");
      if (refusal !== undefined && names.length > 0) throw refusal;
      using _hold = this.#memoryOf("read").count(batchBytesOf(names.length));
      const asNumbers = readsNumbers(options);
      const convert = asNumbers ? numberFound : countingValues(decoded, memory);
      const codec = this.#codecOf(options);
      if (names.length === 0) return [];
      const optionsOf = (index: number) => withByteResolver(options, codec, inputs[index]!);
      const { timeoutMs, signal } = options;
      return await this.#backend.readMany({
        keys: inputs,
        wholeKeys,
        names,
        options: optionsOf(0),
        optionsOf,
        readAlone: (key) => this[scopeKey].read(key, { timeoutMs, signal }),
        codec,
        asNumbers,
        convert,
        memory,
      });
    });
  }

  putMany(
    entries: Iterable<unknown>,
    options: WithEncoding<PutOptions> = {},
  ): Promise<WriteResult[]> {
    return this.#writeMany("put", entries, options);
  }

  setMany(
    entries: Iterable<unknown>,
    options: WithEncoding<SetOptions> = {},
  ): Promise<WriteResult[]> {
    return this.#writeMany("set", entries, options);
  }

  deleteMany(keys: Iterable<BytesInput>, options: ReadWriteOptions = {}): Promise<WriteResult[]> {
    return this.#call("deleteMany", options, () => {
      const copy = copyOf(options);
      const prepare = ({ key }: BatchEntry): PreparedWrite => {
        const name = this.#nameOf(key);
        const send = () => this.#deleteAll(name, copy, true);
        return { method: "delete", name, options: copy, send };
      };
      return this.#runBatch(parseKeys(keys), copy, prepare);
    });
  }

  clear(options: ClearOptions = {}): Promise<number> {
    return this.#call("clear", options, () => {
      for (const name of ["prefix", ...Object.keys(boundOptionNames)]) {
        if (name in options && Reflect.get(options, name) === undefined)
          throw invalidType(
            `option ${name} is undefined; to delete every key, call clear() without it`,
          );
      }
      return this.#backend.clear(this[scopeKey], this.#prefix.addToRange(copyOf(options)));
    });
  }

  scan(
    options: WithEncoding<
      KeyScanOptions<KeyEncoding> &
        Partial<NumberOption> & { readonly values?: boolean | undefined }
    > = {},
  ): ResumableScan<[key: BytesInput, found: Found<unknown> | undefined]> {
    this.#checkListing("scan", options);
    const codec = this.#codecOf(options);
    const asNumbers = readsNumbers(options);
    const { values = true } = options;
    if (typeof values !== "boolean")
      throw invalidType(`values must be true or false, got ${describeType(values)}`);
    const ofEntry: ValueFormat["ofEntry"] = (entry, key) => {
      const plain = asNumbers ? undefined : decodedFromScan(entry, codec, key);
      if (plain !== undefined) return plain;
      const resolver = findBucketResolver(this.#deps.ring(), this.#name);
      const found = applyResolver(foundFromScan(entry, codec), resolver);
      return asNumbers ? numberFound(found, key) : decoded(found, key, codec);
    };
    return this.#list(options, values ? { codec, asNumbers, ofEntry } : undefined, entryOf);
  }

  keys(options: KeyScanOptions<KeyEncoding> = {}): ResumableScan<BytesInput> {
    this.#checkListing("keys", options);
    return this.#list(options, undefined, keyAlone);
  }

  #list<T>(
    options: KeyScanOptions<KeyEncoding>,
    values: ValueFormat | undefined,
    itemOf: RowFormat<T>["itemOf"],
  ): ResumableScan<T> {
    const refused = this.#refusedListing(options.cursor);
    if (refused !== undefined) return refused;
    const keyEncoding = this.#keyEncodingOf(options);
    const format = { prefix: this.#prefix, keyEncoding, values, itemOf };
    const list = (scan: BucketScan) => this.#backend.list(scan, format);
    return scanBucket(this.#deps, this.#name, options, format, list);
  }

  count(options: CountOptions = {}): Promise<number> {
    return this.#call("count", options, () => {
      const range = this.#prefix.addToRange(options);
      return this.#backend.count(countSpecOf(this.#name, range, this.#encodings.keyEncoding));
    });
  }

  watch(
    options: WithEncoding<WatchOptions> & Partial<KeyEncodingOption & NumberOption>,
  ): Watch<unknown, BytesInput> {
    this.#checkListing("watch", options);
    const encodings = {
      codec: this.#codecOf(options),
      keyEncoding: this.#keyEncodingOf(options),
      asNumbers: readsNumbers(options),
      prefixLength: this.#prefix.length,
    };
    const selection = this.#prefix.addToSelection(options);
    return (
      this.#deps.watches.memory.refusedIterator(options.cursor) ??
      this.#deps.watches.open(this.#deps, this.#name, selection, encodings)
    );
  }

  session(token?: string): SessionBucket {
    const { ring } = this.#deps;
    const n = (): number => ring()?.n ?? 1;
    const session = new ClusterSession({ bucket: this.#requests, n }, token);
    return new SessionBucket(this.#name, this.#deps, this.#encodings, session, this.#prefix);
  }

  /** Makes the checks that every call needs, and then runs `start`. */
  #call<T>(
    method: Method,
    options: unknown,
    start: () => Promise<T>,
    isWrite = !readMethods.has(method),
  ): Promise<T> {
    const refusal = refusalInFunction(this.#deps.queue, this.#name, method, isWrite);
    if (refusal !== undefined) return rejectedInFunction(refusal);
    const rejection = mayRefuseCalls() ? this.#sharedRejection(method, isWrite) : undefined;
    if (rejection !== undefined) return rejection;
    try {
      checkOptions(method, options);
      return start();
    } catch (error) {
      return Promise.reject(error);
    }
  }

  #sharedRejection(method: Method, isWrite: boolean): Promise<never> | undefined {
    const isConsistent = method === "atomic" || method === "append" || this.#requests.isConsistent;
    const lane = keylessMethods.has(method) ? keylessLane : laneOf(isWrite, isConsistent);
    return this.#deps.queue.memoryOf(lane).sharedRejection();
  }

  /** Returns what a new listing yields instead of its items, if the memory of unfinished calls is full. */
  #refusedListing(cursor?: string): RefusedIterator | undefined {
    return this.#deps.queue.memoryOf(keylessLane).refusedIterator(cursor);
  }

  #checkListing(method: Method, options: unknown): void {
    checkOutsideTransaction(this.#deps.queue, this.#name, method);
    checkOptions(method, options);
  }

  #read<T>(
    key: BytesInput,
    options: WithEncoding<GetOptions>,
    convert: ConvertRead<T>,
  ): Promise<T> {
    return this.#backend.read(this.#prefix.add(key), key, options, this.#codecOf(options), convert);
  }

  #writeMany(
    method: "put" | "set",
    entries: Iterable<unknown>,
    defaults: WithEncoding<PutOptions>,
  ): Promise<WriteResult[]> {
    return this.#call(`${method}Many`, defaults, () => {
      const shared = entryOptions(copyOf(defaults), {});
      return this.#runBatch(parseEntries(entries), shared, ({ key, value, options }) => {
        if (options === undefined) return this.#prepareWrite(method, key, value, shared, true);
        checkOptions(method, options);
        return this.#prepareWrite(method, key, value, entryOptions(shared, copyOf(options)), true);
      });
    });
  }

  #runBatch(
    entries: Iterable<BatchEntry>,
    options: ReadWriteOptions,
    prepare: (entry: BatchEntry) => PreparedWrite,
  ): Promise<WriteResult[]> {
    return runBatch(
      entries,
      this.#checkRoom("update"),
      this.#memoryOf("update"),
      prepare,
      (writes) => this.#backend.writeMany(writes, options),
    );
  }

  #prepareWrite(
    method: "put" | "set",
    input: BytesInput,
    value: unknown,
    options: WithEncoding<PutOptions & SetOptions>,
    isInBatch?: boolean,
  ): PreparedWrite {
    const name = this.#nameOf(input);
    const bytes = checkedValue(this.#codecOf(options).encode(value, input));
    checkExpiry(options);
    checkedCondition(options);
    const send = () =>
      method === "set"
        ? this.#overwrite(name, bytes, options, isInBatch)
        : this.#put(name, bytes, options, isInBatch);
    return { method, name, value: bytes, options, send };
  }

  #put(
    name: string,
    value: Uint8Array | undefined,
    options: PutOptions,
    isInBatch?: boolean,
  ): Promise<Stored> {
    const run = (call: QueuedCall) => this.#requests.put(this.#keyOf(call), value, options, call);
    const [bytes, task] = [value?.length ?? 0, { run }];
    return this.#backend.runTask({ name, access: "write", bytes, options, task, isInBatch });
  }

  #deleteAll(name: string, options: SetOptions, isInBatch?: boolean): Promise<Deleted> {
    return this.#overwrite(name, undefined, options, isInBatch) as Promise<Deleted>;
  }

  #overwrite(
    name: string,
    value: Uint8Array | undefined,
    options: SetOptions,
    isInBatch?: boolean,
  ): Promise<Overwritten> {
    return this.#backend.update(name, overwriteCombiner, value, options, isInBatch);
  }

  #runUpdate<T extends Pick<Stored, "degraded">>(
    key: BytesInput,
    access: Access,
    given: IncrementOptions,
    action: (update: KeyUpdate) => Promise<T>,
    functionBytes?: FunctionBytes,
  ): Promise<T> {
    const options = copyOf(given);
    const run = (call: QueuedCall) => action(new KeyUpdate(this.#target, call, options));
    // The closures take about as much as the rest of a call.
    const [name, bytes, task] = [this.#nameOf(key), callOverheadBytes, { run }];
    const result = this.#backend.runTask({ name, access, bytes, options, task, functionBytes });
    return reportIfDegraded(result, key, options);
  }

  /** A batch is admitted or refused as a whole. */
  #checkRoom(access: Access): Error | undefined {
    return this.#deps.queue.checkRoom(this.#laneOf(access));
  }

  #memoryOf(access: Access): CallMemory {
    return this.#deps.queue.memoryOf(this.#laneOf(access));
  }

  #laneOf(access: Access): number {
    return laneOf(access !== "read", this.#requests.isConsistent);
  }

  #nameOf(input: BytesInput): string {
    return checkedKeyName(this.#name, this.#prefix.add(input));
  }

  #keyOf(call: QueuedCall): Key {
    return keyOfName(this.#name, call.keyName);
  }

  #codecOf({ valueEncoding }: Partial<EncodingOption>): ValueCodec {
    return checkedCodec(valueEncoding, this.#encodings.codec);
  }

  #keyEncodingOf({ keyEncoding }: KeyScanOptions<KeyEncoding>): KeyEncoding {
    return checkedKeyEncoding(keyEncoding, this.#encodings.keyEncoding);
  }
}

/** Implements `Session`: a bucket whose requests go through a `ClusterSession`. */
export class SessionBucket extends ClusterBucket {
  readonly #session: ClusterSession;

  constructor(
    name: string,
    deps: UpdateDeps,
    encodings: Encodings,
    session: ClusterSession,
    prefix: KeyPrefix,
  ) {
    super(name, deps, encodings, session, prefix);
    this.#session = session;
  }

  get token(): string {
    return this.#session.token;
  }
}

/** Validates the `resolve` option, and adapts a custom function to take and return bytes. */
function withByteResolver(
  options: GetOptions<unknown> & PutOptions,
  codec: ValueCodec,
  key: BytesInput,
): GetOptions & PutOptions {
  const { resolve } = options;
  if (resolve === undefined) return options as Omit<typeof options, "resolve">;
  if (!isCustomResolver(resolve)) return { ...copyOf(options), resolve: resolverNameOf(resolve) };
  const decode = (bytes: Uint8Array) => decodeToModify(codec, bytes, key);
  return {
    ...copyOf(options),
    resolve: (values) => codec.encode(resolve(values.map(decode)), key, values),
  };
}

function copyOf<Options extends object>(options: Options): Options {
  return options === noOptions ? options : copyOptions(options);
}

function entryOf<V>(key: BytesInput, found: V): [key: BytesInput, found: V] {
  return [key, found];
}

function keyAlone(key: BytesInput): BytesInput {
  return key;
}

function hasValue({ values }: Found): boolean {
  return values.length > 0;
}

function bareValue<T>({ value }: Outcome<T>): T {
  return value;
}

function checkFunction(call: string, fn: unknown): void {
  if (typeof fn !== "function")
    throw invalidType(`${call} takes a function, got ${describeType(fn)}; use set() for a value`);
}

/** Encodes a synchronous result at once, because the caller's function may reuse its buffer. */
function encodeResult<T>(result: unknown, encode: (value: unknown) => T): T | Promise<T> {
  return isThenable(result) ? Promise.resolve(result).then(encode) : encode(result);
}
