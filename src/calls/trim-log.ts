/**
 * Implements `trimLog` and `deleteLog`, for the client and for HTTP. Both list a log's entries in ascending
 * order, and delete each one on the condition that it still has the listed version. A delete that arrives late
 * therefore cannot remove an entry of a later log with the same name.
 *
 * A trim deletes only entries that existed at its start. Appends write above the head, so a new entry can fall
 * within the trim's range only after the log was deleted or restored. The trim rules that out after it has
 * listed each page, and before it deletes that page.
 *
 * Example: a trim up to 900 has reached entry 300, when another client deletes the log and appends 500 new
 * entries. The trim lists the new entries from 301, finds that the head has another log ID, and stops.
 */

import { performance } from "../../native-free-engine/base/real-timers.ts";
import { ClusterError, invalidArgument, isClusterError } from "../errors.ts";
import type { LogId, Millis } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import { entriesBetween, paddedNumberMax } from "../model/updates/append.ts";
import { encodeDecimal } from "../model/updates/counter.ts";
import {
  checkedEntryNumber,
  checkedLastNumber,
  isSameLogId,
  type ScanRange,
  scanEntries,
} from "./log.ts";
import { versionOf } from "./siblings.ts";

export interface StoredKey {
  readonly values: readonly Uint8Array[];
  /** Undefined if the key is absent. */
  readonly version?: string | undefined;
  /** Set for a head that an append wrote. */
  readonly logId?: LogId | undefined;
}

/** One log, and the requests that the calling interface sends for it. Each request has its own timeout. */
export interface LogStore {
  readonly head: Key;
  readonly timeoutMs: Millis;
  readonly scan: ScanRange;
  /** Rejects if the bucket is not consistent. */
  read(key: Key): Promise<StoredKey>;
  /** Rejects with PRECONDITION_FAILED unless the key has this version. */
  delete(key: Key, version: string): Promise<unknown>;
  /** Stores a value without a TTL. Rejects with PRECONDITION_FAILED unless the key has this version. */
  set(key: Key, value: Uint8Array, version: string): Promise<unknown>;
}

interface ListedEntry {
  readonly number: number;
  readonly key: Key;
  readonly version: string;
}

/** The state of a log at the start of a trim. */
export interface TrimPlan {
  readonly head: StoredKey;
  /** The highest number to delete. */
  readonly upTo: number;
  /**
   * For a head without a log ID, the highest entry to delete. While that entry exists, no append can write
   * a lower number.
   */
  readonly highest?: ListedEntry | undefined;
}

/** A node handles a page or a batch of deletes between two appends, so these sizes bound an append's delay. */
const entriesPerPage = 128;
const deletesPerBatch = 16;
/** How often a page is listed again after other writes have changed all of its entries. */
const pageAttemptsMax = 5;

export function checkedUpTo(upTo: number | undefined): number {
  if (upTo !== undefined) return checkedEntryNumber("upTo", upTo, 0);
  const remedy = "pass the number of the last entry to delete, or use deleteLog for the whole log";
  throw invalidArgument(`a trim needs upTo; ${remedy}`);
}

/** Reads the state that a trim starts from. Throws if the log has not reached `upTo`. */
export async function planTrim(log: LogStore, upTo: number): Promise<TrimPlan> {
  let head = await log.read(log.head);
  if (upTo > checkedLastNumber(head.values) && head.logId === undefined)
    head = await raiseLoweredHead(log, head, upTo);
  const last = checkedLastNumber(head.values);
  if (upTo > last) throw beyondLogError(upTo, head.version === undefined ? undefined : last);
  if (head.logId !== undefined) return { head, upTo };
  const [highest] = await listEntries(log, 0, upTo, { reverse: true, limit: 1 });
  return { head, upTo: highest?.number ?? 0, highest };
}

/**
 * A restore or an edit can leave a head below entries that readers still see. If a trim deleted those entries
 * and kept that head, appends would use their numbers again. Returns the head's new state.
 */
async function raiseLoweredHead(log: LogStore, head: StoredKey, upTo: number): Promise<StoredKey> {
  const last = checkedLastNumber(head.values);
  const highest = await highestEntryAbove(log, last);
  if (highest === undefined) return head;
  if (head.version === undefined) {
    const remedy =
      "use deleteLog to delete them, or set the key with the log's name to 0 to keep them";
    throw new ClusterError("PRECONDITION_FAILED", `the log has entries, but no head; ${remedy}`);
  }
  if (upTo > highest.number) throw beyondLogError(upTo, highest.number);
  try {
    await log.set(log.head, encodeDecimal(highest.number), head.version);
  } catch (error) {
    // A concurrent append has raised the head itself.
    if (!isClusterError(error, "PRECONDITION_FAILED")) throw error;
  }
  return log.read(log.head);
}

/** `last` is undefined if the log does not exist. */
function beyondLogError(upTo: number, last: number | undefined): ClusterError {
  const problem =
    last === undefined
      ? "there is no such log; check its name and its bucket"
      : `the log's last entry is ${last}; pass at most that number`;
  return new ClusterError("RANGE_INVALID", `upTo is ${upTo}, but ${problem}`);
}

/** Returns the number of deleted entries. */
export function trimLog(log: LogStore, plan: TrimPlan): Promise<number> {
  const deleter = new EntryDeleter(log);
  return deleter.run("the trim", () => deleter.deleteUpTo(plan.upTo, () => isSameLog(log, plan)));
}

async function isSameLog(log: LogStore, { head: first, highest }: TrimPlan): Promise<boolean> {
  const head = await log.read(log.head);
  if (head.version === first.version) return true;
  if (highest === undefined) return isSameLogId(head.logId, first.logId);
  if (checkedLastNumber(head.values) < highest.number) return false;
  return (await log.read(highest.key)).version === highest.version;
}

/**
 * Deletes the entries that exist at its start, and then the head if that is unchanged. An interrupted call thus
 * leaves a log that works. If other clients append meanwhile, their entries and the head stay, so that the call
 * ends at any rate of appends. Returns the number of deleted entries.
 */
export function deleteLog(log: LogStore): Promise<number> {
  const deleter = new EntryDeleter(log);
  return deleter.run("the delete of the log", async () => {
    let repeatsUntil: number | undefined;
    do {
      const { values, version } = await log.read(log.head);
      const last = checkedLastNumber(values);
      const upTo = (await highestEntryAbove(log, last))?.number ?? last;
      await deleter.deleteUpTo(upTo);
      const isDeleted =
        version === undefined
          ? (await log.read(log.head)).version === undefined
          : await deleter.deleteKey(log.head, version);
      if (isDeleted || (await highestEntryAbove(log, upTo)) !== undefined) return;
      repeatsUntil ??= performance.now() + log.timeoutMs;
    } while (performance.now() < repeatsUntil);
    throw new ClusterError("CONFLICT", "other clients keep writing the log's head, and must stop");
  });
}

class EntryDeleter {
  readonly #log: LogStore;
  #deletedCount = 0;
  #mayHaveDeleted = false;

  constructor(log: LogStore) {
    this.#log = log;
  }

  /** Returns the number of entries that `work` has deleted, and adds that number to its error. */
  async run(subject: string, work: () => Promise<void>): Promise<number> {
    try {
      await work();
      return this.#deletedCount;
    } catch (cause) {
      if (!isClusterError(cause) || !this.#mayHaveDeleted) throw cause;
      const remedy = cause.code === "RANGE_INVALID" ? "" : "; call it again to finish";
      const message = `${subject} stopped after ${this.#deletedCount} entries: ${cause.message}${remedy}`;
      throw new ClusterError(cause.code, message, { applied: "maybe", cause });
    }
  }

  /** `mayDelete` runs between the listing of each page and its deletes. */
  async deleteUpTo(upTo: number, mayDelete?: () => Promise<boolean>): Promise<void> {
    for (let after = 0, previousAfter = 0, attempts = 0; after < upTo;) {
      const page = await listEntries(this.#log, after, upTo, { limit: entriesPerPage });
      if (page.length === 0) return;
      // After a refusal, the page is listed again: a concurrent trim or delete may be emptying it.
      const isAllowed = (await mayDelete?.()) ?? true;
      const count = isAllowed ? await this.#deletePage(page) : 0;
      attempts = count > 0 ? 0 : attempts + 1;
      if (count === page.length) {
        if (count < entriesPerPage) return;
        const end = page.at(-1)!.number;
        await this.#unindex(previousAfter, end);
        [previousAfter, after] = [after, end];
      } else if (attempts === pageAttemptsMax) {
        if (!isAllowed) throw replacedLogError();
        throw new ClusterError("CONFLICT", `other writes keep changing entry ${page[0]!.number}`);
      }
    }
  }

  /**
   * Lists deleted entries once more. In a cluster, a tombstone stays in the key index until a scan has found it on
   * a majority (core/pages/unindexed-deletes.ts). The next append's search would otherwise read all of them.
   * The caller passes its last two pages, because a replica keeps a tombstone that it has not synced yet.
   */
  async #unindex(after: number, upTo: number): Promise<void> {
    await listEntries(this.#log, after, upTo, { limit: entriesPerPage });
  }

  /** Returns the number of entries that still had their listed versions. Waits for a failed batch to end. */
  async #deletePage(page: readonly ListedEntry[]): Promise<number> {
    const countBefore = this.#deletedCount;
    for (let at = 0; at < page.length; at += deletesPerBatch) {
      const deletes = page.slice(at, at + deletesPerBatch).map(async ({ key, version }) => {
        if (await this.deleteKey(key, version)) this.#deletedCount += 1;
      });
      for (const result of await Promise.allSettled(deletes))
        if (result.status === "rejected") throw result.reason;
    }
    return this.#deletedCount - countBefore;
  }

  /** Returns false if the key no longer has the version. */
  async deleteKey(key: Key, version: string): Promise<boolean> {
    try {
      await this.#log.delete(key, version);
      this.#mayHaveDeleted = true;
      return true;
    } catch (error) {
      this.#mayHaveDeleted ||= isClusterError(error) && error.applied !== "no";
      if (isClusterError(error, "PRECONDITION_FAILED")) return false;
      throw error;
    }
  }
}

function replacedLogError(): ClusterError {
  const problem = "the log was deleted, restored or edited during the trim";
  return new ClusterError("RANGE_INVALID", `${problem}; read it, and choose upTo again`);
}

async function highestEntryAbove(log: LogStore, last: number): Promise<ListedEntry | undefined> {
  return (await listEntries(log, last, paddedNumberMax, { reverse: true, limit: 1 }))[0];
}

/** Returns the first entries with numbers above `after` and at most `upTo`. It keeps none of their values. */
async function listEntries(
  log: LogStore,
  after: number,
  upTo: number,
  { reverse = false, limit }: { readonly reverse?: boolean; readonly limit: number },
): Promise<ListedEntry[]> {
  const listed: ListedEntry[] = [];
  if (upTo <= after) return listed;
  for await (const page of scanEntries(log, entriesBetween(log.head, after, upTo), reverse, limit))
    for (const { number, entry } of page)
      listed.push({ number, key: entry.key, version: versionOf(entry.versions.siblings)! });
  return listed;
}
