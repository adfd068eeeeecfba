/**
 * One entry for each type of survey question: how to validate it, answer it and validate an answer.
 * Questions and answers are JSON from another process, which may run another release. An invalid
 * question is rejected, and an invalid answer counts as no answer.
 */

import type { ScrubAction, ScrubReport } from "../../model/base/damage.ts";
import { healthCauses } from "../../model/base/health.ts";
import type { NodeId, Partition } from "../../model/base/ids.ts";
import { expiresAtMax, keyBytesMax, topLimitMax, valueBytesMax } from "../../model/base/limits.ts";
import { validateBucketName } from "../../model/ring/buckets.ts";
import type { ActivityQuestion, ActivityReport } from "../../protocol/admin/activity.ts";
import type { WireFailure } from "../../protocol/codec/failure.ts";
import type { ResultCallback, ResultOf } from "../../protocol/commands.ts";
import type { RepairTotals } from "../anti-entropy/exchange.ts";
import type { VoterPosition } from "../consensus/vote.ts";
import type { StorageReport } from "../events.ts";
import {
  type LocalSnapshots,
  type SnapshotQuestion,
  type SnapshotReport,
  snapshotSteps,
} from "../snapshots/local-snapshots.ts";
import type { GcReport } from "../tombstone-gc/collector.ts";
import { type BucketsQuestion, type BucketsReport, reportBuckets } from "./bucket-listing.ts";
import {
  answerCheckpoint,
  type CheckpointQuestion,
  type CheckpointReport,
  validateCheckpointName,
} from "./checkpoint.ts";
import { type AdminCommand, isObject } from "./handler.ts";
import {
  anyOf,
  fields,
  isBoolean,
  isNonNegative,
  isNumber,
  isString,
  listOf,
  nullable,
  oneOf,
  optional,
  recordOf,
} from "./json-checks.ts";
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
import { type TopAnswer, type TopQuestion, type TopReport, unknownPrefixAnswer } from "./top.ts";
import {
  searchForValue,
  type ValueAnswer,
  type ValueQuestion,
  type ValueSearchDeps,
} from "./value-search.ts";

export interface AnswerDeps extends ReportDeps, ValueSearchDeps {
  /**
   * Records the ring generation that `ring force` is about to create. This node may vote in that
   * generation even if it lost its earlier Paxos votes.
   */
  expectForcedGeneration(generation: number): void;
  voterPosition(): VoterPosition | undefined;
  gcReport(): GcReport;
  readonly snapshots: Pick<LocalSnapshots, "answer" | "takeCheckpoint">;
  /** True if this node has no hinted writes left to deliver. */
  hasNoHints(): boolean;
  /** Runs anti-entropy on the partitions with all live replicas. */
  repair(done: (outcome: RepairTotals) => void, partitions: readonly Partition[]): void;
  /** Replies once this node has the epoch. */
  replyAtEpoch(epoch: number, reply: (answer: { readonly epoch: number }) => void): void;
  /** Runs a command that a node without a vote has passed on. */
  runForPeer(command: PassedCommand, reply: ResultCallback): void;
  readonly scriptCache?: ScriptSource | undefined;
  readonly keySampler?: { report(question: TopQuestion): TopReport | undefined } | undefined;
}

/** A node's cache of Redis scripts. */
interface ScriptSource {
  answer(question: ScriptsQuestion): ScriptsAnswer;
  digests(): string[];
  /** Removes leading digests from `queue`, and returns their scripts for one message. */
  takeForMessage(queue: string[]): string[];
}

/** Applies to a node's cache of Redis scripts, in the order of the fields. */
export interface ScriptsQuestion {
  readonly flush: boolean;
  /** Source texts. */
  readonly add: readonly string[];
  /** SHA-1 digests in hex. */
  readonly find: readonly string[];
  /** Digests of scripts that the sender can supply. */
  readonly offer?: readonly string[];
}

export interface ScriptsAnswer {
  /** The scripts that were found. The answer has a size limit, but holds at least one of them. */
  readonly sources: readonly string[];
  /** The offered digests that the node lacks. */
  readonly missing?: readonly string[] | undefined;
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
  "bucket-value": [ValueQuestion, ValueAnswer];
  /** Whether the node has reached `epoch`, and has no hint, no pending handover and no incomplete replica. */
  settled: [{ readonly epoch: number }, { readonly isSettled: boolean }];
  activity: [ActivityQuestion, ActivityReport];
  top: [TopQuestion, TopAnswer];
  /** `compact` starts a full compaction before the report. */
  storage: [{ readonly compact: boolean }, StorageReport];
  scripts: [ScriptsQuestion, ScriptsAnswer];
  snapshot: [SnapshotQuestion, SnapshotReport];
  cleanup: [object, GcReport];
  command: [PassedCommand, ResultOf<"answer"> | WireFailure];
  epoch: [{ readonly epoch: number }, { readonly epoch: number }];
  "voter-position": [object, VoterPosition];
  /** Announces a `ring force`. Each forced ring has a higher `generation` than the one before. */
  force: [{ readonly generation: number }, { readonly generation: number }];
}

type Ask = keyof QuestionTypes;
type QuestionOf<Type extends Ask> = { readonly ask: Type } & QuestionTypes[Type][0];
type Fields = Readonly<Record<string, unknown>>;
type Reply = (answer: unknown) => void;

/** An admin query that is sent to every live node. `ask` is the query type. */
export type SurveyQuestion = { [Type in Ask]: QuestionOf<Type> }[Ask];

export type SurveyAnswers<Question extends SurveyQuestion> = ReadonlyMap<
  NodeId,
  QuestionTypes[Question["ask"]][1]
>;

const isOptionalBallot = optional((text) => isString(text) && /^ff[0-9a-f]{14}$/.test(text));
const isOptionalTime = optional((time) => isNumber(time) && Math.abs(time) <= expiresAtMax);
const isScript = (text: unknown) => isString(text) && text.length <= valueBytesMax;
const isCheckpointName = (name: unknown) => isString(name) && !validateCheckpointName(name);
const isTableProblem = fields({ file: isString, problem: isString });

const isKeyCountReport = fields({
  total: fields({ keys: nullable(isNonNegative), bytes: nullable(isNonNegative) }),
  replicas: listOf(
    (size) => Array.isArray(size) && size.length >= 4 && size.slice(0, 3).every(isNonNegative),
  ),
  formerBytes: optional(isNonNegative),
  hasRows: optional(isBoolean),
});

const isResourceReport = fields({
  diskFreeBytes: nullable(isNonNegative),
  memoryBytes: isNonNegative,
  uptimeMs: isNonNegative,
  downPeers: listOf(fields({ node: isNonNegative, forMs: isNonNegative })),
});

const isDiscardedValues = fields({
  bucket: isBucket,
  keys: isNonNegative,
  isComplete: isBoolean,
  exportPath: optional(isString),
});

const isStateReport = fields({
  version: (text) => isString(text) && /^[\w.+-]{1,64}$/.test(text),
  protocol: Number.isInteger,
  epoch: isNonNegative,
  unreachable: listOf(isNonNegative),
  health: fields({
    cause: optional(oneOf(...healthCauses)),
    unreachable: listOf(isNonNegative),
    congested: listOf(isNonNegative),
    hasSlowSync: isBoolean,
    hasPausedTransfers: optional(isBoolean),
  }),
  hasForgottenVotes: isBoolean,
  hints: listOf(fields({ target: isNonNegative, keys: isNonNegative })),
  rebuilding: isNonNegative,
  catchingUp: isNonNegative,
  bytes: isNonNegative,
  diskFull: isBoolean,
  space: optional(
    fields({ freeBytes: isNonNegative, spareBytes: Number.isFinite, isLow: isBoolean }),
  ),
  damagedTables: optional(nullable(listOf(isTableProblem))),
  unmergedKeys: optional(listOf(fields({ bucket: isBucket, key: isString }))),
  hintsUnmerged: optional(isNonNegative),
  stuckLocks: optional(
    listOf(
      fields({
        bucket: isBucket,
        keys: isNonNegative,
        oldestKey: isString,
        oldestMs: isNonNegative,
      }),
    ),
  ),
  discardedValues: optional(listOf(isDiscardedValues)),
  timeLeftMs: nullable(isNonNegative),
  roots: recordOf(nullable(isString)),
  keyCounts: optional(isKeyCountReport),
  resources: optional(isResourceReport),
  redisUrl: optional(isString),
  certificateExpiresAt: isOptionalTime,
  caExpiresAt: isOptionalTime,
});

const isActivitySample = fields({
  ageMs: isNonNegative,
  durationMs: isNonNegative,
  requests: recordOf(fields({ errors: isNonNegative, latencies: listOf(isNonNegative) })),
  hints: isNonNegative,
  transfers: isNonNegative,
});

const isKeyRanking = fields({
  busiest: listOf(
    fields({
      bucket: isString,
      key: (key) => isString(key) && key.length <= keyBytesMax,
      calls: isNonNegative,
      variance: isNonNegative,
    }),
  ),
  omittedCallsMax: isNonNegative,
});

const isAccessReport = fields({
  calls: isNonNegative,
  keys: isKeyRanking,
  partitionKeys: isKeyRanking,
});

export const questions: {
  readonly [Type in Ask]: {
    isValid?(question: Fields): boolean;
    answer(deps: AnswerDeps, question: QuestionOf<Type>, reply: Reply): void;
    isAnswer(value: unknown): boolean;
  };
} = {
  state: {
    isValid: fields({ partitions: optional(isPartitionList) }),
    answer: (deps, question, reply) => reportState(deps, deps.now(), question, reply),
    isAnswer: isStateReport,
  },
  transfers: {
    answer: (deps, _, reply) =>
      reply({ transfers: deps.transfers(), bytesPerSecond: deps.transferLimit.bytesPerSecond }),
    isAnswer: fields({
      transfers: listOf(
        fields({ partition: isNonNegative, target: isNonNegative, keysDone: isNonNegative }),
      ),
    }),
  },
  "transfer-rate": {
    isValid: ({ bytesPerSecond: rate }) => Number.isSafeInteger(rate) && isNonNegative(rate),
    answer: ({ transferLimit }, { bytesPerSecond }, reply) => {
      transferLimit.bytesPerSecond = bytesPerSecond;
      reply({});
    },
    isAnswer: isObject,
  },
  versions: {
    isValid: fields({ bucket: isBucket, key: isHexKey }),
    answer: reportVersions,
    isAnswer: anyOf(
      fields({ failure: isString }),
      fields({ standing: isString, versions: isObject }),
    ),
  },
  checkpoint: {
    isValid: fields({
      name: isCheckpointName,
      node: isNonNegative,
      hold: optional(fields({ id: isNonNegative, handles: listOf(isNonNegative) })),
    }),
    answer: answerCheckpoint,
    isAnswer: anyOf(
      fields({ kind: oneOf("made"), path: isString, bytes: isNonNegative, keys: isNonNegative }),
      fields({ kind: oneOf("refused"), code: isString, message: isString }),
      fields({ kind: oneOf("not-asked") }),
    ),
  },
  repair: {
    isValid: fields({ partitions: optional(isPartitionList) }),
    answer: (deps, { partitions }, reply) =>
      deps.repair(reply, selectListed(deps.ring().heldPartitions(), partitions)),
    isAnswer: fields({ partitions: isNonNegative, sent: isNonNegative, received: isNonNegative }),
  },
  scrub: {
    isValid: fields({ action: oneOf("start", "poll", "accept-loss") }),
    answer: ({ effects }, { action }, reply) =>
      effects.store({ kind: "scrub", action }, (outcome) =>
        reply(outcome.kind === "scrubbed" ? outcome.report : outcome),
      ),
    isAnswer: fields({
      isRunning: isBoolean,
      tables: isNonNegative,
      blobFiles: isNonNegative,
      bytes: isNonNegative,
      problems: listOf(isTableProblem),
      failure: nullable(isString),
      damagedTables: listOf(isTableProblem),
    }),
  },
  buckets: {
    isValid: fields({ only: optional(isBucketList) }),
    answer: (deps, question, reply) => reportBuckets(deps, deps.now(), question, reply),
    isAnswer: fields({
      names: isBucketList,
      complete: isBoolean,
      keyCounts: optional(isKeyCountReport),
    }),
  },
  "bucket-sizes": {
    isValid: fields({ countedBy: listOf(nullable(isNonNegative)) }),
    answer: (deps, question, reply) => reportBucketSizes(deps, deps.now(), question, reply),
    isAnswer: fields({
      partitions: isNonNegative,
      buckets: listOf(fields({ name: isBucket, keys: isNonNegative, bytes: isNonNegative })),
    }),
  },
  "bucket-value": {
    isValid: fields({
      bucket: isBucket,
      epoch: isNonNegative,
      place: oneOf("hints", "data"),
      fence: isOptionalBallot,
    }),
    answer: (deps, question, reply) =>
      // With an older ring, this node could accept a write after it has answered.
      deps.replyAtEpoch(question.epoch, (reached) => {
        if (reached.epoch < question.epoch) reply(null);
        else searchForValue(deps, question, (answer) => reply(answer ?? null));
      }),
    isAnswer: fields({
      hasValue: isBoolean,
      promised: isOptionalBallot,
      isRebuilding: optional(isBoolean),
      hasFormerValue: optional(isBoolean),
    }),
  },
  settled: {
    isValid: fields({ epoch: isNonNegative }),
    answer: ({ ring, replicaState, hasNoHints, pendingHandovers }, { epoch }, reply) => {
      const isComplete = (partition: Partition) => replicaState.of(partition) !== "rebuilding";
      const hasSentAll = hasNoHints() && pendingHandovers().length === 0;
      reply({
        isSettled:
          ring().state.epoch >= epoch && hasSentAll && ring().heldPartitions().every(isComplete),
      });
    },
    isAnswer: fields({ isSettled: isBoolean }),
  },
  activity: {
    isValid: fields({ lastMs: optional(isNonNegative) }),
    answer: ({ monitor }, question, reply) =>
      reply(monitor?.activity(question) ?? { samples: [], events: [] }),
    isAnswer: fields({
      samples: listOf(isActivitySample),
      events: listOf(
        fields({ time: isNumber, level: isString, event: isString, message: isString }),
      ),
    }),
  },
  top: {
    isValid: fields({
      bucket: optional(isBucket),
      limit: (n) => isNumber(n) && Number.isInteger(n) && n >= 1 && n <= topLimitMax,
      scopes: optional(listOf(fields({ bucket: isString, prefix: isString }))),
    }),
    answer: ({ keySampler }, question, reply) =>
      reply(keySampler ? (keySampler.report(question) ?? unknownPrefixAnswer) : null),
    isAnswer: anyOf(
      fields({ failure: isString }),
      fields({ durationMs: isNonNegative, reads: isAccessReport, writes: isAccessReport }),
    ),
  },
  storage: {
    isValid: fields({ compact: isBoolean }),
    answer: ({ effects }, { compact }, reply) =>
      effects.store({ kind: "storage", compact }, (outcome) =>
        reply(outcome.kind === "storage" ? outcome.report : null),
      ),
    isAnswer: fields({ engine: isObject, compaction: isString }),
  },
  scripts: {
    isValid: fields({
      flush: isBoolean,
      add: listOf(isScript),
      find: listOf(isString),
      offer: optional(listOf(isString)),
    }),
    answer: ({ scriptCache }, question, reply) => reply(scriptCache?.answer(question) ?? null),
    isAnswer: fields({ sources: listOf(isScript), missing: optional(listOf(isString)) }),
  },
  snapshot: {
    isValid: fields({
      step: oneOf(...snapshotSteps),
      id: isNonNegative,
      epoch: isNonNegative,
      checkpoint: optional(isCheckpointName),
      long: optional((long) => long === true),
    }),
    answer: (deps, question, reply) => deps.snapshots.answer(deps.now(), question, reply),
    isAnswer: fields({
      id: isNonNegative,
      refusal: optional(isString),
      code: optional(isString),
      handle: isNonNegative,
      rounds: listOf(nullable(isNonNegative)),
    }),
  },
  cleanup: {
    answer: (deps, _, reply) => reply(deps.gcReport()),
    isAnswer: fields({
      reapable: isNonNegative,
      tombstones: isNonNegative,
      rounds: isNonNegative,
      running: isNonNegative,
    }),
  },
  command: {
    isValid: fields({ name: isString, arguments: isString, deadlineMs: isNonNegative }),
    answer: (deps, command, reply) => deps.runForPeer(command, reply),
    isAnswer: anyOf(
      fields({ kind: oneOf("answer"), json: isString }),
      fields({
        kind: oneOf("failed"),
        code: isString,
        message: isString,
        applied: oneOf("no", "maybe", "yes"),
        retryAfterMs: isNonNegative,
      }),
    ),
  },
  epoch: {
    isValid: fields({ epoch: isNonNegative }),
    answer: (deps, { epoch }, reply) => deps.replyAtEpoch(epoch, reply),
    isAnswer: fields({ epoch: isNonNegative }),
  },
  "voter-position": {
    answer: (deps, _, reply) => reply(deps.voterPosition() ?? null),
    isAnswer: fields({ epoch: isNonNegative, hasAcceptedNext: isBoolean }),
  },
  force: {
    isValid: fields({ generation: isNonNegative }),
    answer: (deps, { generation }, reply) => {
      deps.expectForcedGeneration(generation);
      reply({ generation });
    },
    isAnswer: fields({ generation: isNonNegative }),
  },
};

export function parseQuestion<Type extends Ask>(ask: Type, question: Fields) {
  const isValid = questions[ask].isValid?.(question) ?? true;
  return isValid ? ({ ask, ...question } as QuestionOf<Type>) : undefined;
}

/** Builds this node's answer to another node's question. */
export function answerQuestion(deps: AnswerDeps, value: unknown, reply: Reply): void {
  const question = hasKnownType(value) ? parseQuestion(value.ask, value) : undefined;
  if (question === undefined) reply({ failure: "unknown question" });
  // The entry is selected by `ask`, so it accepts this question.
  else questions[question.ask].answer(deps, question as never, reply);
}

function hasKnownType(value: unknown): value is Fields & { readonly ask: Ask } {
  return isObject(value) && isString(value["ask"]) && Object.hasOwn(questions, value["ask"]);
}

export function previousStatusOf({ epoch, differing }: Fields): PreviousStatus | undefined {
  return isNonNegative(epoch) && isPartitionList(differing) ? { epoch, differing } : undefined;
}

export function isBucket(value: unknown): value is string {
  return value === "" || (typeof value === "string" && validateBucketName(value) === undefined);
}

export function isBucketList(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every(isBucket);
}

export function isHexKey(value: unknown): value is string {
  // Check the length first: the pattern needs stack space for each repetition.
  if (typeof value !== "string" || value.length > 2 * keyBytesMax) return false;
  return /^([0-9a-f]{2})+$/.test(value);
}

function isPartitionList(value: unknown): value is readonly Partition[] {
  return Array.isArray(value) && value.every(isNonNegative);
}
