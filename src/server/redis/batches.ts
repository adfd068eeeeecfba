/** Decides which of a connection's queued commands go into the next request. */
import { transactionLimits } from "../../core/base/limits.ts";
import { isScript } from "../../core/redis/run.ts";
import type { Argv, Transaction } from "../../core/updates/redis-update.ts";

/** A command, or the commands of one `MULTI`. */
export interface KeyRequest {
  readonly bucket: string;
  /** Distinct. */
  readonly keys: Argv;
  /** Undefined to read the revision of the only key. */
  readonly commands: Transaction["commands"] | undefined;
  /** The revisions that some keys must still have. */
  readonly watched?: ReadonlyMap<string, string> | undefined;
  readonly isReadOnly: boolean;
  /** Set for a transaction or script, which keeps its position among the commands of all keys. */
  readonly isOrdered: boolean;
}

export interface QueuedRequest {
  readonly request: KeyRequest;
  readonly bytes: number;
  /** Set if the request must not share a transaction over several keys. */
  runsAlone: boolean;
}

export const requestsPerBatchMax = 128;
const batchBytesTarget = 256 << 10;
/** Locking takes about four rounds, so fewer transactions or scripts are faster one by one. */
const orderedToLockMin = 4;

export function bytesOf(commands: Transaction["commands"]): number {
  let bytes = 0;
  for (const argv of commands) for (const { length } of argv) bytes += length + 16;
  return bytes;
}

/** Returns how many leading requests fit in one update. A read of the revision has its own. */
export function countForUpdate(queue: readonly QueuedRequest[]): number {
  let [count, bytes] = [0, 0];
  for (const queued of queue) {
    bytes += queued.bytes;
    if (!queued.request.commands || bytes > batchBytesTarget || count === requestsPerBatchMax)
      break;
    count += 1;
  }
  return Math.max(1, count);
}

/**
 * Returns how many leading requests of any keys run together, in order and at one instant. If they
 * have several keys, that is a transaction, of at most `countMax` requests.
 */
export function countForBatch(queue: readonly QueuedRequest[], countMax: number): number {
  const first = queue[0]!.request;
  const keys = new Set<string>();
  let [count, orderedCount, isReadOnly, mayShare] = [1, 0, true, true];
  for (let i = 0, end = countForUpdate(queue); i < end; i++) {
    const { request, runsAlone } = queue[i]!;
    for (const key of request.keys) keys.add(key);
    if (request.bucket !== first.bucket || keys.size > transactionLimits.keys) break;
    mayShare &&= i < countMax && !runsAlone && mayShareKeys(request);
    if (keys.size > 1 && !mayShare) break;
    isReadOnly &&= request.isReadOnly;
    if (request.isOrdered) orderedCount += 1;
    const addsNoCost =
      keys.size === first.keys.length && (keys.size === 1 || isReadOnly === first.isReadOnly);
    // The commands after the last ordered request can run concurrently, which costs less.
    const savesRounds = request.isOrdered && (isReadOnly || orderedCount >= orderedToLockMin);
    if (addsNoCost || savesRounds) count = i + 1;
  }
  return count;
}

/** A changed watch would abort the others too. A script may use an undeclared key if it is the only one. */
function mayShareKeys({ watched, commands = [] }: KeyRequest): boolean {
  return watched === undefined && !commands.some((argv) => isScript(argv) && argv[2] === "0");
}
