/**
 * Starts the requests of a `getMany`. In a cluster's consistent bucket, the keys of one partition start together.
 * A leader confirms its ballot with a majority once for all reads of a partition that arrive together.
 */
import type { ListMemory } from "../../../native-free-engine/base/list-memory.ts";
import type { ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import { partitionOf } from "../../model/base/key.ts";
import type { BytesInput, Found, GetOptions } from "../api.ts";
import { initialWindow } from "../connection/request-window.ts";
import { keyOfName } from "../convert/key-names.ts";
import type { UpdateTarget } from "../updates/update.ts";
import type { ConvertRead } from "./read-task.ts";

/** The checked arguments of a `getMany`. */
export interface ReadList {
  /** As the caller passed them. */
  readonly keys: readonly BytesInput[];
  /** With the prefix of the view. The caller cannot change these bytes. */
  readonly wholeKeys: readonly BytesInput[];
  readonly names: readonly string[];
  readonly options: Omit<GetOptions, "resolve">;
  /** Adds the resolver, whose errors name the key. */
  optionsOf(index: number): GetOptions;
  /** Reads one key, which has the prefix of the view, as a part of this call. */
  readAlone(wholeKey: Uint8Array): Promise<unknown>;
  readonly codec: ValueCodec;
  /** Set for `as: "number"`. Otherwise `convert` decodes with `codec`, and counts the values in `memory`. */
  readonly asNumbers: boolean;
  readonly convert: ConvertRead<Found<unknown>>;
  readonly memory: ListMemory;
}

/** Much longer runs of one partition's keys would fill one node's request window while other nodes idle. */
const keysPerPartition = 8;

/** Calls `start` for the index of each name, and returns its results by index. */
export function startReads<T>(
  target: UpdateTarget,
  names: readonly string[],
  start: (index: number) => Promise<T>,
): Promise<T>[] {
  const reads = new Array<Promise<T>>(names.length);
  for (const index of orderByPartition(target, names) ?? names.keys()) reads[index] = start(index);
  return reads;
}

/** Returns the indices of the names, with each partition's keys in runs. Undefined if the order does not matter. */
function orderByPartition(
  { deps, bucket, requests }: UpdateTarget,
  names: readonly string[],
): number[] | undefined {
  const partitions = deps.ring()?.owners.length;
  // The reads of a smaller call all start at once.
  if (partitions === undefined || !requests.isConsistent || names.length <= initialWindow)
    return undefined;
  const rankOf = (name: string, index: number): number =>
    Math.floor(index / (keysPerPartition * partitions)) * partitions +
    partitionOf(keyOfName(bucket, name), partitions);
  const ranks = names.map(rankOf);
  return [...names.keys()].sort((a, b) => ranks[a]! - ranks[b]!);
}
