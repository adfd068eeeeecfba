/**
 * Atomic read-modify-write: `modify`, `update`, `increment`, `expire` and a conditional `set`.
 *
 * Updates of one key hold its lock in turn. Puts, deletes and batches take no lock. If one of them
 * writes the key between an update's read and write, the update is ordered immediately before it
 * and skips its own write (the Thomas write rule). The history is linearizable, an update function
 * never runs twice, and a slow function never delays a put.
 *
 * Example: a key holds 1. `modify` reads it, and calls an async function that adds 1. Meanwhile a
 * put stores 10. The function returns 2, so `modify` resolves to 2 once the put is acknowledged,
 * but writes nothing. The key holds 10, as if `modify` had finished just before the put.
 *
 * An update releases the lock before its write is acknowledged, so updates of one key share fsyncs.
 */
import type { BytesInput } from "../api.ts";
import { copyForCaller } from "../base/copy-out.ts";
import { kindExpiring, kindTombstone, kindValue } from "../base/cursor.ts";
import { copyKey } from "../base/key-buffer.ts";
import { DELETE, isThenable, missingResultMessage } from "../base/modify.ts";
import { describeType, describeValue } from "../base/text.ts";
import { decodeToModify, describeKey, type ValueCodec } from "../base/value-encoding.ts";
import type { Clock } from "../env/clock.ts";
import type { DiskSpaceMonitor } from "../env/disk-space.ts";
import { argumentError, EngineError } from "../errors.ts";
import type { PointReader, StoredEntry } from "../read/point-reader.ts";
import type { LsmTree } from "../read/tree.ts";
import { checkedOperationBytes, ttlToExpiry } from "./batch.ts";
import type { GroupCommit } from "./group-commit.ts";
import { KeyLocks, type LockRequest, runAsHolder, toKeyId } from "./key-locks.ts";

interface UpdaterDeps {
  readonly tree: LsmTree;
  readonly reader: PointReader;
  readonly commit: GroupCommit;
  readonly clock: Clock;
  readonly diskSpace: DiskSpaceMonitor;
}

export interface UpdateSettings {
  readonly sync: boolean;
  readonly usesReserve: boolean;
  /** The new TTL. Undefined keeps the expiry time, and Infinity removes it. */
  readonly ttlMs: number | undefined;
  /** The TTL if the key is missing. */
  readonly initialTtlMs?: number | undefined;
  /** The new expiry time, or 0 for never. Overrides the TTLs. */
  readonly expiry?: number | undefined;
}

/** The value to store (undefined deletes the key) and the result to return to the caller. */
interface Change<R> {
  readonly value: BytesInput | undefined;
  readonly result: R;
}

type Modifier<R> = (
  current: StoredEntry | undefined,
  key: Uint8Array,
  lock: LockRequest,
) => Change<R> | Promise<Change<R>>;

export class Updater {
  readonly #deps: UpdaterDeps;
  readonly #locks = new KeyLocks();
  /** For each key being updated, the acknowledgement of the last write since the update's read. */
  readonly #overwrites = new Map<string, Promise<void> | undefined>();
  /** Callbacks that reject the updates waiting for an async function or a write stall. */
  readonly #cancelCallbacks = new Set<() => void>();
  /** Number of updates that hold or wait for a lock. */
  #activeCount = 0;
  #isClosing = false;
  #onIdle: (() => void) | undefined;

  constructor(deps: UpdaterDeps) {
    this.#deps = deps;
  }

  /** While true, the engine must report every put and delete to `recordWrite`. */
  get isActive(): boolean {
    return this.#activeCount > 0;
  }

  recordWrite(key: BytesInput, acknowledged: Promise<void>): void {
    const keyId = toKeyId(copyKey(key));
    if (this.#overwrites.has(keyId)) this.#overwrites.set(keyId, acknowledged);
  }

  update(
    call: "modify" | "update",
    keyInput: BytesInput,
    fn: (value: unknown) => unknown,
    codec: ValueCodec,
    settings: UpdateSettings,
  ): Promise<unknown> {
    if (typeof fn !== "function") {
      throw argumentError(
        `${call} requires a function, got ${describeType(fn)}; use set to store a value`,
      );
    }
    return this.#readModifyWrite(keyInput, settings, async (current, key, lock) => {
      const next = await runAsHolder(lock, () => {
        const returned = fn(current && decodeToModify(codec, current.value, key));
        return isThenable(returned) ? this.#rejectOnClose(returned) : returned;
      });
      if (next === undefined && call === "modify" && current !== undefined)
        throw argumentError(missingResultMessage);
      if (next === undefined || next === DELETE) return { value: undefined, result: undefined };
      const value = checkedCopy(key, codec.encode(next, key, current && [current.value]));
      // Decode the stored bytes, so that the result equals what `get` would return. Pass a copy,
      // because a custom decoder may modify its input.
      return { value, result: codec.decode(copyForCaller(value), key) };
    });
  }

  setIfAbsent(keyInput: BytesInput, encoded: BytesInput, settings: UpdateSettings): Promise<void> {
    const value = checkedCopy(copyKey(keyInput), encoded);
    return this.#readModifyWrite(keyInput, settings, (current, key) => {
      if (current === undefined) return { value, result: undefined };
      throw new EngineError("PRECONDITION_FAILED", `key ${describeKey(key)} already has a value`);
    });
  }

  /** Returns whether the key had a value. */
  deleteIfPresent(key: BytesInput, settings: UpdateSettings): Promise<boolean> {
    return this.#readModifyWrite(key, settings, (current) => ({
      value: undefined,
      result: current !== undefined,
    }));
  }

  increment(
    keyInput: BytesInput,
    by: number,
    codec: ValueCodec,
    settings: UpdateSettings,
  ): Promise<number> {
    if (!Number.isSafeInteger(by))
      throw argumentError(`the increment must be a safe integer, got ${describeValue(by)}`);
    if (settings.initialTtlMs !== undefined && (settings.ttlMs ?? settings.expiry) !== undefined)
      throw argumentError("pass only one of initialTtlMs, ttlMs and expiresAt");
    return this.#readModifyWrite(keyInput, settings, (current, key) => {
      const count = current === undefined ? 0 : decodeForIncrement(current.value, key, codec);
      const result = count + by;
      if (!Number.isSafeInteger(result)) {
        const problem = `adding ${by} to ${count} in key ${describeKey(key)}`;
        throw argumentError(
          `${problem} exceeds the safe integer range; use update with BigInt text`,
        );
      }
      return { value: codec.encode(result, key), result };
    });
  }

  /** Rewrites the value with `settings.ttlMs`. Returns whether the key exists. */
  expire(key: BytesInput, settings: UpdateSettings): Promise<boolean> {
    if (settings.ttlMs === undefined) {
      throw argumentError(
        "expire requires a TTL in milliseconds, or Infinity to remove the expiry",
      );
    }
    return this.#readModifyWrite(key, settings, (current) => ({
      value: current?.value,
      result: current !== undefined,
    }));
  }

  /**
   * Resolves when every update has submitted its write or failed. Cancels updates that wait for an
   * async function, because the function may never finish or may itself be awaiting `close()`.
   */
  async close(): Promise<void> {
    this.#isClosing = true;
    for (const cancel of this.#cancelCallbacks) cancel();
    if (!this.isActive) return;
    await new Promise<void>((resolve) => {
      this.#onIdle = resolve;
    });
  }

  async #readModifyWrite<R>(
    keyInput: BytesInput,
    settings: UpdateSettings,
    modify: Modifier<R>,
  ): Promise<R> {
    const key = copyKey(keyInput);
    // Reject an invalid TTL before the update function runs.
    this.#newExpiry(settings, undefined);
    const { request, granted } = this.#locks.acquire(key);
    this.#activeCount += 1;
    let change: Change<R>;
    let acknowledged: Promise<void>;
    try {
      if (granted !== undefined) await granted;
      const { lastRollbackError } = this.#deps.commit;
      const current = await this.#readLatest(key, request.keyId);
      // Await only if needed: a custom encoder may reuse its buffer in the next microtask.
      const modified = modify(current, key, request);
      change = modified instanceof Promise ? await modified : modified;
      this.#throwIfRolledBackSince(lastRollbackError);
      acknowledged =
        this.#overwrites.get(request.keyId) ?? this.#write(key, current, change.value, settings);
      if (settings.sync && this.#overwrites.get(request.keyId) !== undefined) {
        // The write that replaced this update may not have requested an fsync.
        acknowledged = acknowledged.then(() => this.#syncUnlessClosing());
      }
    } finally {
      this.#overwrites.delete(request.keyId);
      this.#locks.release(request);
      this.#activeCount -= 1;
      if (!this.isActive) this.#onIdle?.();
    }
    await acknowledged;
    return change.result;
  }

  /** Reads the key after all accepted writes, and starts recording later writes to it. */
  async #readLatest(key: Uint8Array, keyId: string): Promise<StoredEntry | undefined> {
    const { commit, tree, reader, clock } = this.#deps;
    // Stalled writes are not in a memtable yet. Wait again if the key is written during the wait.
    do {
      this.#overwrites.set(keyId, undefined);
      if (commit.hasStalledWrites) await this.#rejectOnClose(commit.waitForStalledWrites());
    } while (this.#overwrites.get(keyId) !== undefined);
    commit.throwIfFailed();
    // Include memtable entries that are not in the WAL yet. If their WAL write fails, this update
    // fails too.
    const { memtable } = tree.activeSegment;
    const sequence = memtable.firstSequence + memtable.end - 1;
    const entry = await reader.getEntry(key, { sequence, time: clock.now() });
    // The key may have expired during a disk read.
    return entry !== undefined && (entry.expiry === 0 || entry.expiry > clock.now())
      ? entry
      : undefined;
  }

  #write(
    key: Uint8Array,
    current: StoredEntry | undefined,
    value: BytesInput | undefined,
    settings: UpdateSettings,
  ): Promise<void> {
    const { sync, usesReserve } = settings;
    const { commit, diskSpace } = this.#deps;
    // A missing key needs no tombstone, but the delete that removed it may still fail.
    if (value === undefined && current === undefined && !sync) {
      const { lastRollbackError } = commit;
      return commit.waitForEarlierWrites().then(() => {
        commit.throwIfFailed();
        this.#throwIfRolledBackSince(lastRollbackError);
      });
    }
    diskSpace.checkWriteAllowed(usesReserve || value === undefined ? "reserved" : "normal");
    if (value === undefined) return commit.write(kindTombstone, key, "", 0, sync);
    const expiry = this.#newExpiry(settings, current);
    return commit.write(expiry === 0 ? kindValue : kindExpiring, key, value, expiry, sync);
  }

  /** An update may have read a write that a full disk has rolled back since. */
  #throwIfRolledBackSince(previous: EngineError | undefined): void {
    const { lastRollbackError } = this.#deps.commit;
    if (lastRollbackError !== previous) throw lastRollbackError;
  }

  #newExpiry(settings: UpdateSettings, current: StoredEntry | undefined): number {
    if (settings.expiry !== undefined) return settings.expiry;
    const isInitial = current === undefined && settings.initialTtlMs !== undefined;
    const ttlMs = isInitial ? settings.initialTtlMs : settings.ttlMs;
    if (ttlMs === undefined) return current?.expiry ?? 0;
    return ttlToExpiry(ttlMs, this.#deps.clock.now());
  }

  #syncUnlessClosing(): Promise<void> {
    if (this.#isClosing) throw closedError();
    return this.#deps.commit.syncAll();
  }

  #rejectOnClose(pending: PromiseLike<unknown>): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const cancel = () => reject(closedError());
      this.#cancelCallbacks.add(cancel);
      void Promise.resolve(pending)
        .then(resolve, reject)
        .then(() => this.#cancelCallbacks.delete(cancel));
      if (this.#isClosing) cancel();
    });
  }
}

/** Decodes a value that `increment` would accept. Throws WRONG_TYPE for any other. */
export function decodeCounter(bytes: Uint8Array, key: BytesInput, codec: ValueCodec): number {
  let cause: unknown;
  try {
    const count = codec.decode(bytes, key);
    if (typeof count === "number" && Number.isSafeInteger(count)) return count;
  } catch (error) {
    cause = error;
  }
  const message = `the value of key ${describeKey(key)} is not a safe integer; read it with get`;
  throw new EngineError("WRONG_TYPE", message, cause === undefined ? {} : { cause });
}

/** The released code of `increment` is VALUE_ENCODING, so WRONG_TYPE is the cause. */
function decodeForIncrement(bytes: Uint8Array, key: BytesInput, codec: ValueCodec): number {
  try {
    return decodeCounter(bytes, key, codec);
  } catch (cause) {
    const problem = `the value of key ${describeKey(key)} is not a safe integer`;
    throw new EngineError("VALUE_ENCODING", `${problem}; change it with update or set`, { cause });
  }
}

function checkedCopy(key: Uint8Array, encoded: BytesInput): Uint8Array {
  checkedOperationBytes(kindValue, key, encoded);
  return copyForCaller(typeof encoded === "string" ? Buffer.from(encoded) : encoded);
}

function closedError(): EngineError {
  return new EngineError(
    "CLOSED",
    "the engine was closed during an update; await updates before close()",
  );
}
