/**
 * Validates survey questions and answers. They are JSON from another process, which may run another
 * release. An invalid question is rejected, and an invalid answer counts as no answer.
 */

import { isScrubAction, type ScrubAction, type ScrubReport } from "../base/damage.ts";
import type { Partition } from "../base/ids.ts";
import { expiresAtMax, keyBytesMax } from "../base/limits.ts";
import type { StorageReport } from "../events.ts";
import { validateBucketName } from "../ring/buckets.ts";
import type { GcReport } from "../tombstone-gc/collector.ts";
import type { BucketsQuestion, BucketsReport } from "./bucket-listing.ts";
import {
  type CheckpointQuestion,
  type CheckpointReport,
  validateCheckpointName,
} from "./checkpoint.ts";
import type { ReportQuestion, StateReport, TransfersReport, VersionsReport } from "./report.ts";
import type { PreviousStatus } from "./status.ts";
import type { StorageQuestion } from "./storage.ts";

/** An admin query that is sent to every live node. `ask` is the query type. */
export type SurveyQuestion =
  | ReportQuestion
  | CheckpointQuestion
  | BucketsQuestion
  | StorageQuestion
  | { readonly ask: "repair"; readonly partitions?: readonly Partition[] | undefined }
  | { readonly ask: "cleanup" }
  | { readonly ask: "scrub"; readonly action: ScrubAction }
  | { readonly ask: "epoch"; readonly epoch: number }
  /** Announces a `ring force`. Each forced ring has a higher `generation` than the one before. */
  | { readonly ask: "force"; readonly generation: number };

/** Totals of the anti-entropy exchanges that a node ran for the `repair` command. */
export interface RepairReport {
  /** Number of partitions synced successfully, counted once for each peer. */
  readonly partitions: number;
  /** Number of keys sent to peers. */
  readonly sent: number;
  /** Number of received keys that changed local data. */
  readonly received: number;
}

/** The answer type of each question. */
export interface SurveyAnswers {
  readonly state: StateReport;
  readonly transfers: TransfersReport;
  readonly versions: VersionsReport | { readonly failure: string };
  readonly checkpoint: CheckpointReport;
  readonly repair: RepairReport;
  readonly scrub: ScrubReport;
  readonly buckets: BucketsReport;
  readonly storage: StorageReport;
  /** Tombstone GC statistics. */
  readonly cleanup: GcReport;
  readonly epoch: { readonly epoch: number };
  readonly force: { readonly generation: number };
}

type Fields = Readonly<Record<string, unknown>>;

/** For each query type, a type guard that validates a node's reply. */
export const isAnswerTo: {
  readonly [Ask in keyof SurveyAnswers]: (value: unknown) => value is SurveyAnswers[Ask];
} = {
  state: isStateReport,
  scrub: isScrubReport,
  transfers: isTransfersReport,
  versions: isVersionsReport,
  checkpoint: isCheckpointReport,
  buckets: (value): value is BucketsReport =>
    isObject(value) && isBucketList(value["names"]) && typeof value["complete"] === "boolean",
  storage: (value): value is StorageReport =>
    isObject(value) && isObject(value["engine"]) && typeof value["compaction"] === "string",
  repair: (value): value is RepairReport =>
    hasNonNegativeFields(value, ["partitions", "sent", "received"]),
  cleanup: (value): value is GcReport =>
    hasNonNegativeFields(value, ["reapable", "tombstones", "rounds", "running"]),
  epoch: (value): value is SurveyAnswers["epoch"] => hasNonNegativeFields(value, ["epoch"]),
  force: (value): value is SurveyAnswers["force"] => hasNonNegativeFields(value, ["generation"]),
};

export function parseQuestion(value: unknown): SurveyQuestion | undefined {
  if (!isObject(value)) return undefined;
  const { ask, bucket, key, epoch, generation, name, node, partitions } = value;
  switch (ask) {
    case "buckets": {
      const { only } = value;
      return only === undefined || isBucketList(only) ? { ask, only } : undefined;
    }
    case "storage":
      return { ask, compact: value["compact"] === true };
    case "repair":
    case "state":
      return partitions === undefined || isPartitionList(partitions)
        ? { ask, partitions }
        : undefined;
    case "transfers":
    case "cleanup":
      return { ask };
    case "scrub":
      return isScrubAction(value["action"]) ? { ask, action: value["action"] } : undefined;
    case "versions":
      return isBucket(bucket) && isHexKey(key) ? { ask, bucket, key } : undefined;
    case "epoch":
      return isNonNegativeNumber(epoch) ? { ask, epoch } : undefined;
    case "force":
      return isNonNegativeNumber(generation) ? { ask, generation } : undefined;
    case "checkpoint": {
      const isValidName = typeof name === "string" && validateCheckpointName(name) === undefined;
      return isValidName && isNonNegativeNumber(node) ? { ask, name, node } : undefined;
    }
    default:
      return undefined;
  }
}

export function isPreviousStatus(value: Fields): value is Fields & PreviousStatus {
  return isNonNegativeNumber(value["epoch"]) && isPartitionList(value["differing"]);
}

export function isBucket(value: unknown): value is string {
  return value === "" || (typeof value === "string" && validateBucketName(value) === undefined);
}

export function isHexKey(value: unknown): value is string {
  const isHex = typeof value === "string" && /^([0-9a-f]{2})+$/.test(value);
  return isHex && value.length <= 2 * keyBytesMax;
}

function isStateReport(value: unknown): value is StateReport {
  if (!isObject(value)) return false;
  const { diskFull, hasForgottenVotes, hints, roots, timeLeftMs, version, protocol } = value;
  return (
    (version === undefined || (typeof version === "string" && /^[\w.+-]{1,64}$/.test(version))) &&
    (protocol === undefined || Number.isInteger(protocol)) &&
    (value["unreachable"] === undefined || isListOf(value["unreachable"], isNonNegativeNumber)) &&
    typeof diskFull === "boolean" &&
    isOptionalTime(value["certificateExpiresAt"]) &&
    isOptionalTime(value["caExpiresAt"]) &&
    isListOf(value["damagedTables"] ?? [], isTableProblem) &&
    hasNonNegativeFields(value, ["epoch", "rebuilding", "catchingUp", "bytes"]) &&
    typeof hasForgottenVotes === "boolean" &&
    (timeLeftMs === null || isNonNegativeNumber(timeLeftMs)) &&
    isListOf(hints, (hint) => hasNonNegativeFields(hint, ["target", "keys"])) &&
    isObject(roots) &&
    Object.values(roots).every((root) => root === null || typeof root === "string")
  );
}

function isOptionalTime(value: unknown): boolean {
  return value === undefined || (typeof value === "number" && Math.abs(value) <= expiresAtMax);
}

function isScrubReport(value: unknown): value is ScrubReport {
  if (!isObject(value)) return false;
  const { isRunning, failure, problems, damagedTables } = value;
  return (
    typeof isRunning === "boolean" &&
    (failure === null || typeof failure === "string") &&
    hasNonNegativeFields(value, ["tables", "bytes"]) &&
    isListOf(problems, isTableProblem) &&
    isListOf(damagedTables, isTableProblem)
  );
}

function isTableProblem(value: unknown): boolean {
  return (
    isObject(value) && typeof value["file"] === "string" && typeof value["problem"] === "string"
  );
}

function isVersionsReport(value: unknown): value is SurveyAnswers["versions"] {
  if (!isObject(value)) return false;
  if (typeof value["failure"] === "string") return true;
  return typeof value["standing"] === "string" && isObject(value["versions"]);
}

function isTransfersReport(value: unknown): value is TransfersReport {
  const isTransfer = (one: unknown) =>
    hasNonNegativeFields(one, ["partition", "target", "keysDone"]);
  return isObject(value) && isListOf(value["transfers"], isTransfer);
}

function isCheckpointReport(value: unknown): value is CheckpointReport {
  if (!isObject(value)) return false;
  const { kind, path, code, message } = value;
  if (kind === "made")
    return typeof path === "string" && hasNonNegativeFields(value, ["bytes", "keys"]);
  if (kind === "refused") return typeof code === "string" && typeof message === "string";
  return kind === "not-asked";
}

function hasNonNegativeFields(value: unknown, names: readonly string[]): boolean {
  return isObject(value) && names.every((name) => isNonNegativeNumber(value[name]));
}

function isBucketList(value: unknown): value is readonly string[] {
  return isListOf(value, isBucket);
}

function isPartitionList(value: unknown): value is readonly Partition[] {
  return isListOf(value, isNonNegativeNumber);
}

function isListOf(value: unknown, isItem: (item: unknown) => boolean): boolean {
  return Array.isArray(value) && value.every(isItem);
}

export function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function isNonNegativeNumber(value: unknown): value is number {
  return typeof value === "number" && value >= 0;
}
