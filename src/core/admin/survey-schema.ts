/**
 * One entry for each type of survey question: how to validate it, answer it and validate an answer.
 * Questions and answers are JSON from another process, which may run another release. An invalid
 * question is rejected, and an invalid answer counts as no answer.
 */

import type { RepairTotals } from "../anti-entropy/exchange.ts";
import { isScrubAction, type ScrubAction, type ScrubReport } from "../base/damage.ts";
import type { Failed } from "../base/failure.ts";
import type { Millis, NodeId, Partition } from "../base/ids.ts";
import { expiresAtMax, keyBytesMax } from "../base/limits.ts";
import type { ResultCallback, ResultOf } from "../commands.ts";
import type { Promises } from "../consistent/promises.ts";
import type { StorageReport } from "../events.ts";
import { findBucket, validateBucketName } from "../ring/buckets.ts";
import type { GcReport } from "../tombstone-gc/collector.ts";
import type { Ballot } from "../versions/ballots.ts";
import type { ActivityQuestion, ActivityReport } from "./activity.ts";
import { type BucketsQuestion, type BucketsReport, reportBuckets } from "./bucket-listing.ts";
import {
  answerCheckpoint,
  type CheckpointQuestion,
  type CheckpointReport,
  validateCheckpointName,
} from "./checkpoint.ts";
import { type AdminCommand, isObject } from "./handler.ts";
import {
  type BucketSizesQuestion,
  type BucketSizesReport,
  reportBucketSizes,
} from "./key-counts.ts";
import {
  type PartitionSelection,
  type ReportDeps,
  reportState,
  reportVersions,
  type StateQuestion,
  type StateReport,
  selectListed,
  type TransfersReport,
  type VersionsQuestion,
  type VersionsReport,
} from "./report.ts";
import type { PreviousStatus } from "./status.ts";

export interface AnswerDeps extends ReportDeps {
  /**
   * Records the ring generation that `ring force` is about to create. This node may vote in that
   * generation even if it lost its earlier Paxos votes.
   */
  expectForcedGeneration(generation: number): void;
  gcReport(): GcReport;
  readonly promises: Pick<Promises, "highest" | "raiseAllAbove">;
  /** Runs anti-entropy on the partitions with all live replicas. */
  repair(done: (outcome: RepairTotals) => void, partitions: readonly Partition[]): void;
  /** Replies once this node has the epoch. */
  replyAtEpoch(epoch: number, reply: (answer: { readonly epoch: number }) => void): void;
  /** Runs a command that a node without a vote has passed on. */
  runForPeer(command: PassedCommand, reply: ResultCallback): void;
  now(): Millis;
}

export type PassedCommand = Omit<AdminCommand, "kind">;

/** The fields of each question, and its answer. */
interface QuestionTypes {
  state: [StateQuestion, StateReport];
  transfers: [object, TransfersReport];
  /** Sets the node's rate limit for transfers until it restarts. */
  "transfer-rate": [{ readonly bytesPerSecond: number }, object];
  versions: [VersionsQuestion, VersionsReport];
  checkpoint: [CheckpointQuestion, CheckpointReport];
  repair: [PartitionSelection, RepairTotals];
  scrub: [{ readonly action: ScrubAction }, ScrubReport];
  buckets: [BucketsQuestion, BucketsReport];
  "bucket-sizes": [BucketSizesQuestion, BucketSizesReport];
  /**
   * Looks for an unexpired value of a bucket that became pending in `epoch`. A node in the bucket's home
   * first promises a ballot above `fence`. `promised` is the node's highest ballot.
   */
  "bucket-value": [
    {
      readonly bucket: string;
      readonly epoch: number;
      readonly place: "hints" | "data";
      readonly fence?: Ballot | undefined;
    },
    { readonly hasValue: boolean; readonly promised?: Ballot },
  ];
  activity: [ActivityQuestion, ActivityReport];
  /** `compact` starts a full compaction before the report. */
  storage: [{ readonly compact: boolean }, StorageReport];
  cleanup: [object, GcReport];
  command: [PassedCommand, ResultOf<"answer"> | Failed];
  epoch: [{ readonly epoch: number }, { readonly epoch: number }];
  /** Announces a `ring force`. Each forced ring has a higher `generation` than the one before. */
  force: [{ readonly generation: number }, { readonly generation: number }];
}

type Ask = keyof QuestionTypes;
type QuestionOf<Type extends Ask> = { readonly ask: Type } & QuestionTypes[Type][0];
type Fields = Readonly<Record<string, unknown>>;
type Reply = (answer: unknown) => void;

/** An admin query that is sent to every live node. `ask` is the query type. */
export type SurveyQuestion = { [Type in Ask]: QuestionOf<Type> }[Ask];

/** The answer of each node that answered. */
export type SurveyAnswers<Question extends SurveyQuestion> = ReadonlyMap<
  NodeId,
  QuestionTypes[Question["ask"]][1]
>;

export const questions: {
  readonly [Type in Ask]: {
    isValid?(question: Fields): boolean;
    answer(deps: AnswerDeps, question: QuestionOf<Type>, reply: Reply): void;
    isAnswer(value: unknown): boolean;
  };
} = {
  state: {
    isValid: isPartitionSelection,
    answer: (deps, question, reply) => reportState(deps, deps.now(), question, reply),
    isAnswer: isStateReport,
  },
  transfers: {
    answer: (deps, _, reply) =>
      reply({ transfers: deps.transfers(), bytesPerSecond: deps.transferLimit.bytesPerSecond }),
    isAnswer: (value) => isObject(value) && isListOf(value["transfers"], isTransfer),
  },
  "transfer-rate": {
    isValid: ({ bytesPerSecond }) =>
      Number.isSafeInteger(bytesPerSecond) && isNonNegativeNumber(bytesPerSecond),
    answer: ({ transferLimit }, { bytesPerSecond }, reply) => {
      transferLimit.bytesPerSecond = bytesPerSecond;
      reply({});
    },
    isAnswer: isObject,
  },
  versions: {
    isValid: ({ bucket, key }) => isBucket(bucket) && isHexKey(key),
    answer: reportVersions,
    isAnswer: isVersionsReport,
  },
  checkpoint: {
    isValid: ({ name, node }) =>
      typeof name === "string" && !validateCheckpointName(name) && isNonNegativeNumber(node),
    answer: answerCheckpoint,
    isAnswer: isCheckpointReport,
  },
  repair: {
    isValid: isPartitionSelection,
    answer: (deps, { partitions }, reply) =>
      deps.repair(reply, selectListed(deps.ring().heldPartitions(), partitions)),
    isAnswer: (value) => hasNonNegativeFields(value, ["partitions", "sent", "received"]),
  },
  scrub: {
    isValid: ({ action }) => isScrubAction(action),
    answer: ({ effects }, { action }, reply) =>
      effects.store({ kind: "scrub", action }, (outcome) =>
        reply(outcome.kind === "scrubbed" ? outcome.report : outcome),
      ),
    isAnswer: isScrubReport,
  },
  buckets: {
    isValid: ({ only }) => only === undefined || isBucketList(only),
    answer: (deps, question, reply) => reportBuckets(deps, deps.now(), question, reply),
    isAnswer: (value) =>
      isObject(value) &&
      isListOf(value["names"], isBucket) &&
      typeof value["complete"] === "boolean" &&
      isOptionalKeyCounts(value["keyCounts"]),
  },
  "bucket-sizes": {
    isValid: ({ countedBy }) => isListOf(countedBy, isCountOrNull),
    answer: (deps, question, reply) => reportBucketSizes(deps, deps.now(), question, reply),
    isAnswer: (value) =>
      isObject(value) &&
      isNonNegativeNumber(value["partitions"]) &&
      isListOf(value["buckets"], isBucketSize),
  },
  "bucket-value": {
    isValid: ({ bucket, epoch, place, fence }) =>
      isOptionalBallot(fence) &&
      isBucket(bucket) &&
      isNonNegativeNumber(epoch) &&
      (place === "hints" || place === "data"),
    answer: (deps, { bucket, epoch, place, fence }, reply) =>
      // With an older ring, this node could accept a write after it has answered.
      deps.replyAtEpoch(epoch, (reached) => {
        if (reached.epoch < epoch) return reply(null);
        const { promises, effects, self } = deps;
        const ring = deps.ring();
        const partitions = ring.heldPartitions();
        const now = deps.wallTime(deps.now());
        const findValue = (): void =>
          effects.store({ kind: "find-value", bucket, place, partitions, now }, (outcome) =>
            reply({ ...outcome, promised: promises.highest }),
          );
        const isHome = findBucket(ring.state, bucket)?.consistency?.home === ring.dcOf(self);
        if (fence !== undefined && isHome) promises.raiseAllAbove(fence, findValue);
        else findValue();
      }),
    isAnswer: (value) =>
      isObject(value) &&
      typeof value["hasValue"] === "boolean" &&
      isOptionalBallot(value["promised"]),
  },
  activity: {
    isValid: ({ lastMs }) => lastMs === undefined || isNonNegativeNumber(lastMs),
    answer: ({ monitor }, question, reply) =>
      reply(monitor?.activity(question) ?? { samples: [], events: [] }),
    isAnswer: (value) =>
      isObject(value) &&
      isListOf(value["samples"], isActivitySample) &&
      isListOf(value["events"], isClusterEvent),
  },
  storage: {
    isValid: ({ compact }) => typeof compact === "boolean",
    answer: ({ effects }, { compact }, reply) =>
      effects.store({ kind: "storage", compact }, (outcome) =>
        reply(outcome.kind === "storage" ? outcome.report : null),
      ),
    isAnswer: (value) =>
      isObject(value) && isObject(value["engine"]) && typeof value["compaction"] === "string",
  },
  cleanup: {
    answer: (deps, _, reply) => reply(deps.gcReport()),
    isAnswer: (value) =>
      hasNonNegativeFields(value, ["reapable", "tombstones", "rounds", "running"]),
  },
  command: {
    isValid: ({ name, arguments: text, deadlineMs }) =>
      typeof name === "string" && typeof text === "string" && isNonNegativeNumber(deadlineMs),
    answer: (deps, command, reply) => deps.runForPeer(command, reply),
    isAnswer: isCommandResult,
  },
  epoch: {
    isValid: ({ epoch }) => isNonNegativeNumber(epoch),
    answer: (deps, { epoch }, reply) => deps.replyAtEpoch(epoch, reply),
    isAnswer: (value) => hasNonNegativeFields(value, ["epoch"]),
  },
  force: {
    isValid: ({ generation }) => isNonNegativeNumber(generation),
    answer: (deps, { generation }, reply) => {
      deps.expectForcedGeneration(generation);
      reply({ generation });
    },
    isAnswer: (value) => hasNonNegativeFields(value, ["generation"]),
  },
};

export function parseQuestion<Type extends Ask>(ask: Type, fields: Fields) {
  const isValid = questions[ask].isValid?.(fields) ?? true;
  return isValid ? ({ ask, ...fields } as QuestionOf<Type>) : undefined;
}

/** Builds this node's answer to another node's question. */
export function answerQuestion(deps: AnswerDeps, value: unknown, reply: Reply): void {
  const question = hasKnownType(value) ? parseQuestion(value.ask, value) : undefined;
  if (question === undefined) reply({ failure: "unknown question" });
  // The entry is selected by `ask`, so it accepts this question.
  else questions[question.ask].answer(deps, question as never, reply);
}

function hasKnownType(value: unknown): value is Fields & { readonly ask: Ask } {
  return (
    isObject(value) && typeof value["ask"] === "string" && Object.hasOwn(questions, value["ask"])
  );
}

export function previousStatusOf({ epoch, differing }: Fields): PreviousStatus | undefined {
  return isNonNegativeNumber(epoch) && isPartitionList(differing)
    ? { epoch, differing }
    : undefined;
}

export function isBucket(value: unknown): value is string {
  return value === "" || (typeof value === "string" && validateBucketName(value) === undefined);
}

export function isBucketList(value: unknown): value is readonly string[] {
  return isListOf(value, isBucket);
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
    isOptionalKeyCounts(value["keyCounts"]) &&
    isOptionalResources(value["resources"]) &&
    isListOf(value["damagedTables"] ?? [], isTableProblem) &&
    hasNonNegativeFields(value, ["epoch", "rebuilding", "catchingUp", "bytes"]) &&
    typeof hasForgottenVotes === "boolean" &&
    (timeLeftMs === null || isNonNegativeNumber(timeLeftMs)) &&
    isListOf(hints, (hint) => hasNonNegativeFields(hint, ["target", "keys"])) &&
    isObject(roots) &&
    Object.values(roots).every((root) => root === null || typeof root === "string")
  );
}

function isOptionalKeyCounts(value: unknown): boolean {
  if (!isObject(value)) return value === undefined;
  const { total, replicas } = value;
  const isReplicaSize = (size: unknown): boolean =>
    Array.isArray(size) && size.length >= 4 && size.slice(0, 3).every(isNonNegativeNumber);
  return (
    isObject(total) &&
    [total["keys"], total["bytes"]].every(isCountOrNull) &&
    isListOf(replicas, isReplicaSize)
  );
}

function isBucketSize(value: unknown): boolean {
  return (
    isObject(value) && isBucket(value["name"]) && hasNonNegativeFields(value, ["keys", "bytes"])
  );
}

function isOptionalResources(value: unknown): boolean {
  if (!isObject(value)) return value === undefined;
  return (
    isCountOrNull(value["diskFreeBytes"]) &&
    hasNonNegativeFields(value, ["memoryBytes", "uptimeMs"]) &&
    isListOf(value["downPeers"], (peer) => hasNonNegativeFields(peer, ["node", "forMs"]))
  );
}

function isActivitySample(value: unknown): boolean {
  const isRequestSample = (sample: unknown): boolean =>
    isObject(sample) &&
    isNonNegativeNumber(sample["errors"]) &&
    isListOf(sample["latencies"], isNonNegativeNumber);
  return (
    isObject(value) &&
    hasNonNegativeFields(value, ["ageMs", "durationMs", "hints", "transfers"]) &&
    isObject(value["requests"]) &&
    Object.values(value["requests"]).every(isRequestSample)
  );
}

function isClusterEvent(value: unknown): boolean {
  return (
    isObject(value) &&
    typeof value["time"] === "number" &&
    ["level", "event", "message"].every((name) => typeof value[name] === "string")
  );
}

function isCountOrNull(value: unknown): boolean {
  return value === null || isNonNegativeNumber(value);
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
    hasNonNegativeFields({ blobFiles: 0, ...value }, ["tables", "blobFiles", "bytes"]) &&
    isListOf(problems, isTableProblem) &&
    isListOf(damagedTables, isTableProblem)
  );
}

function isTableProblem(value: unknown): boolean {
  return (
    isObject(value) && typeof value["file"] === "string" && typeof value["problem"] === "string"
  );
}

function isVersionsReport(value: unknown): value is VersionsReport {
  if (!isObject(value)) return false;
  if (typeof value["failure"] === "string") return true;
  return typeof value["standing"] === "string" && isObject(value["versions"]);
}

function isCommandResult(value: unknown): boolean {
  if (!isObject(value)) return false;
  const { kind, json, code, message, applied, retryAfterMs } = value;
  if (kind === "answer") return typeof json === "string";
  return (
    kind === "failed" &&
    typeof code === "string" &&
    typeof message === "string" &&
    (applied === "no" || applied === "maybe" || applied === "yes") &&
    isNonNegativeNumber(retryAfterMs)
  );
}

function isTransfer(value: unknown): boolean {
  return hasNonNegativeFields(value, ["partition", "target", "keysDone"]);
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

function isPartitionSelection({ partitions }: Fields): boolean {
  return partitions === undefined || isPartitionList(partitions);
}

function isPartitionList(value: unknown): value is readonly Partition[] {
  return isListOf(value, isNonNegativeNumber);
}

function isListOf(value: unknown, isItem: (item: unknown) => boolean): boolean {
  return Array.isArray(value) && value.every(isItem);
}

function isNonNegativeNumber(value: unknown): value is number {
  return typeof value === "number" && value >= 0;
}

function isOptionalBallot(value: unknown): boolean {
  return value === undefined || (typeof value === "string" && /^ff[0-9a-f]{14}$/.test(value));
}
