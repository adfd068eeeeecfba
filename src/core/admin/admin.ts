/**
 * Dispatches admin commands, which take and return JSON. Cluster-wide queries survey every live
 * node (survey.ts). Ring changes go through consensus.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { Command, Result, ResultCallback } from "../commands.ts";
import type { SurveyMessage } from "../messages.ts";
import type { Propose, ReplicaStateView } from "../node-context.ts";
import type { TransferReport } from "../rebalance/transfers.ts";
import type { ScanCommand } from "../requests/scan.ts";
import type { RingState } from "../ring/ring-state.ts";
import type { GcReport } from "../tombstone-gc/collector.ts";
import { bucketCommands } from "./buckets.ts";
import { answerCheckpoint, checkpointCommands } from "./checkpoint.ts";
import { diagnoseQuorumLoss } from "./force.ts";
import {
  type AdminArguments,
  type AdminHandler,
  type AdminRequest,
  json,
  tryParseJson,
} from "./handler.ts";
import { type MembershipDeps, membershipCommands } from "./membership.ts";
import { ProtocolUpgrade } from "./protocol-upgrade.ts";
import {
  answerQuestion,
  estimateRebalanceTime,
  estimateTransferTime,
  keyFromHex,
} from "./report.ts";
import { scanBuckets } from "./scan-buckets.ts";
import { buildStatus } from "./status.ts";
import { EpochWaiters, Surveys } from "./survey.ts";
import {
  isAnswerTo,
  isBucket,
  isHexKey,
  isObject,
  isPreviousStatus,
  parseQuestion,
  type RepairReport,
  type SurveyAnswers,
  type SurveyQuestion,
} from "./survey-schema.ts";

type AdminCommand = Command & { readonly kind: "admin" };

/** Commands that change state or start cluster-wide work are written to the audit log. */
const auditedCommands: ReadonlySet<string> = new Set([
  "join",
  "leave",
  "remove",
  "weight",
  "commit",
  "abort",
  "ring-force",
  "repair",
  "bucket-create",
  "bucket-set",
  "checkpoint",
  "rotate-context-key",
]);
const auditCharactersMax = 500;
const broadcastTimeoutMs = 1_000;
/** Fraction of a proposal's timeout that is reserved for diagnosing a missing voter quorum. */
const diagnosisTimeFraction = 0.2;

export interface AdminDeps extends Omit<MembershipDeps, "collectReports" | "announceGeneration"> {
  readonly r: number;
  readonly w: number;
  readonly replicaState: ReplicaStateView;
  /** True while this node is in vote recovery. */
  hasForgottenVotes(): boolean;
  /** Announces a forced generation, in which this node may vote without vote recovery. */
  expectForced(generation: number): void;
  transfers(): readonly TransferReport[];
  cleanup(): GcReport;
  scan(now: Millis, command: ScanCommand, answer: ResultCallback): void;
  /** Runs anti-entropy on every local partition with all live replicas. */
  repair(done: (outcome: RepairReport) => void): void;
}

export class Admin {
  readonly #deps: AdminDeps;
  readonly #surveys: Surveys;
  readonly #protocolUpgrade: ProtocolUpgrade;
  readonly #epochWaiters: EpochWaiters;
  readonly #commands: Readonly<Record<string, AdminHandler>>;
  #now: Millis = 0;

  constructor(deps: AdminDeps) {
    this.#deps = deps;
    this.#epochWaiters = new EpochWaiters(deps.ring);
    this.#surveys = new Surveys({
      ...deps,
      answer: (rawQuestion, reply) => {
        const question = parseQuestion(rawQuestion);
        if (question === undefined) reply({ failure: "unknown question" });
        else this.#answer(question, reply);
      },
    });
    this.#protocolUpgrade = new ProtocolUpgrade(deps, this.#surveys);
    const membership = {
      ...deps,
      propose: this.#propose,
      collectReports: this.#collectReports,
      announceGeneration: (generation: number, done: () => void) => {
        this.#broadcast({ ask: "force", generation }, isAnswerTo.force, done);
      },
    };
    this.#commands = {
      status: (request) => this.#status(request),
      ring: ({ answer }) => answer(json(deps.ring().state)),
      locate: ({ args, answer }) => answer(this.#locate(args)),
      versions: (request) => this.#versions(request),
      hints: (request) => this.#hints(request),
      repair: (request) => this.#repair(request),
      sizes: (request) => this.#sizes(request),
      transfers: (request) => this.#transfers(request),
      cleanup: (request) => this.#cleanup(request),
      "scan-buckets": ({ now, deadlineMs, args, answer }) =>
        scanBuckets(args, deadlineMs, (command, done) => deps.scan(now, command, done), answer),
      ...membershipCommands(membership),
      ...bucketCommands({
        ...membership,
        waitForEpoch: (epoch, done) => {
          this.#broadcast({ ask: "epoch", epoch }, isAnswerTo.epoch, done);
        },
      }),
      ...checkpointCommands({
        ring: deps.ring,
        ask: (now, question, deadlineMs, answer, done) =>
          this.#survey(now, question, deadlineMs, answer, done),
      }),
    };
  }

  request(now: Millis, command: AdminCommand, principal: string, reply: ResultCallback): void {
    this.#now = now;
    const answer = this.#withAuditLog(command, principal, reply);
    const args = tryParseJson(command.arguments || "{}");
    if (!isObject(args)) {
      answer(failed("INVALID_ARGUMENT", `the arguments of ${command.name} must be a JSON object`));
      return;
    }
    const handler = Object.hasOwn(this.#commands, command.name)
      ? this.#commands[command.name]
      : undefined;
    // Clients detect an older server by the text of this error (client/scan.ts).
    if (handler !== undefined) handler({ now, deadlineMs: command.deadlineMs, args, answer });
    else answer(failed("INVALID_ARGUMENT", `there is no command ${JSON.stringify(command.name)}`));
  }

  #withAuditLog(
    { name, arguments: detail }: AdminCommand,
    principal: string,
    reply: ResultCallback,
  ): ResultCallback {
    if (!auditedCommands.has(name)) return reply;
    return (result) => {
      const outcome = result.kind === "failed" ? result.code : "ok";
      const truncated = detail.slice(0, auditCharactersMax);
      this.#deps.out.notice({
        kind: "audit",
        act: name,
        by: principal,
        outcome,
        detail: truncated,
      });
      reply(result);
    };
  }

  receive(now: Millis, from: NodeId, message: SurveyMessage): void {
    this.#now = now;
    this.#surveys.receive(from, message);
  }

  tick(now: Millis): void {
    this.#now = now;
    this.#surveys.tick(now);
    this.#epochWaiters.tick();
    this.#protocolUpgrade.tick(now);
  }

  /** Calls `done` when every live node has replied, or after `broadcastTimeoutMs`. */
  #broadcast<Answer>(
    question: SurveyQuestion,
    isAnswer: (value: unknown) => value is Answer,
    done: () => void,
  ): void {
    const survey = { question, timeoutMs: broadcastTimeoutMs, isAnswer };
    if (!this.#surveys.ask(this.#now, survey, () => done())) done();
  }

  #status({ now, deadlineMs, args, answer }: AdminRequest): void {
    const { r, w, liveness } = this.#deps;
    const earlier = isPreviousStatus(args) ? args : undefined;
    const question = { ask: "state", partitions: earlier?.differing } as const;
    this.#survey(now, question, deadlineMs, answer, (reports) => {
      const { state } = this.#deps.ring();
      const isLive = (node: NodeId): boolean => liveness.isLive(node);
      answer(json(buildStatus({ state, r, w, reports, earlier, isLive })));
    });
  }

  #hints({ now, deadlineMs, answer }: AdminRequest): void {
    this.#survey(now, { ask: "state" }, deadlineMs, answer, (reports) => {
      const hints = [...reports].flatMap(([holder, report]) =>
        report.hints.map(({ target, keys }) => ({ holder, target, keys })),
      );
      answer(json({ hints }));
    });
  }

  #locate(given: AdminArguments): Result {
    const key = parseKeyArguments(given);
    if (key === undefined) return failed("INVALID_ARGUMENT", "locate requires a hex-encoded key");
    const ring = this.#deps.ring();
    const partition = ring.partitionOf(key);
    const describeNode = (id: NodeId) => ({
      id,
      address: ring.state.members.find((member) => member.id === id)?.address ?? "",
      live: this.#deps.liveness.isLive(id),
    });
    const owners = ring.owners(partition);
    const fallbacks = ring.preferenceList(partition).filter((id) => !owners.includes(id));
    const token = [key.high, key.low].map((word) => word.toString(16).padStart(8, "0")).join("");
    return json({
      token,
      partition,
      partitions: ring.partitions,
      owners: owners.map(describeNode),
      standIns: fallbacks.map(describeNode),
      future: ring.pendingOwners(partition)?.map(describeNode) ?? null,
    });
  }

  #versions({ now, deadlineMs, args, answer }: AdminRequest): void {
    const key = parseKeyArguments(args);
    if (key === undefined) {
      answer(failed("INVALID_ARGUMENT", "versions requires a hex-encoded key"));
      return;
    }
    const partition = this.#deps.ring().partitionOf(key);
    const question = { ask: "versions", ...key.json } as const;
    this.#survey(now, question, deadlineMs, answer, (reports) => {
      const owners = this.#deps.ring().owners(partition);
      const replicas = [...reports]
        .map(([node, report]) => ({ node, isOwner: owners.includes(node), ...report }))
        .sort((a, b) => Number(b.isOwner) - Number(a.isOwner) || a.node - b.node);
      answer(json({ partition, owners, replicas }));
    });
  }

  #repair({ now, deadlineMs, answer }: AdminRequest): void {
    this.#survey(now, { ask: "repair" }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, repaired]) => ({ node, ...repaired }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node) }));
    });
  }

  #transfers({ now, deadlineMs, answer }: AdminRequest): void {
    this.#survey(now, { ask: "transfers" }, deadlineMs, answer, (reports) => {
      const transfers = [...reports.values()].flatMap((report) => report.transfers);
      const estimates = [...reports.values()].map((report) =>
        estimateTransferTime(report.transfers),
      );
      const { state } = this.#deps.ring();
      const timeLeftMs = estimateRebalanceTime(state, estimates);
      answer(json({ moves: state.moves.length, timeLeftMs, transfers }));
    });
  }

  #cleanup({ now, deadlineMs, answer }: AdminRequest): void {
    this.#survey(now, { ask: "cleanup" }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, report]) => ({ node, ...report }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node) }));
    });
  }

  #sizes({ now, deadlineMs, answer }: AdminRequest): void {
    this.#survey(now, { ask: "state" }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, { bytes }]) => ({ node, bytes }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node) }));
    });
  }

  #collectReports: MembershipDeps["collectReports"] = (timeoutMs, onError, done) => {
    this.#survey(this.#now, { ask: "state" }, timeoutMs, onError, done);
  };

  /** Proposes a ring change. A quorum error names the missing voters and the remedy. */
  #propose: Propose = (now, change, done, timeoutMs) => {
    const onOutcome = (outcome: RingState | Failed): void => {
      if (!("kind" in outcome) || outcome.code !== "QUORUM_UNAVAILABLE") {
        done(outcome);
        return;
      }
      const failWithoutDetail = (): void => done(outcome);
      this.#collectReports(diagnosisTimeFraction * timeoutMs, failWithoutDetail, (reports) => {
        const { liveness } = this.#deps;
        const isLive = (node: NodeId): boolean => liveness.isLive(node);
        const diagnosis = diagnoseQuorumLoss({ state: this.#deps.ring().state, reports, isLive });
        if (diagnosis === null) failWithoutDetail();
        else done({ ...outcome, message: `${outcome.message}; ${diagnosis}` });
      });
    };
    this.#deps.propose(now, change, onOutcome, (1 - diagnosisTimeFraction) * timeoutMs);
  };

  #survey<Ask extends keyof SurveyAnswers>(
    now: Millis,
    question: SurveyQuestion & { readonly ask: Ask },
    deadlineMs: Millis,
    onError: (why: Failed) => void,
    done: (reports: ReadonlyMap<NodeId, SurveyAnswers[Ask]>) => void,
  ): void {
    const { ask }: { readonly ask: Ask } = question;
    const isAnswer: (value: unknown) => value is SurveyAnswers[Ask] = isAnswerTo[ask];
    const isStarted = this.#surveys.ask(
      now,
      { question, timeoutMs: deadlineMs * 0.8, isAnswer },
      done,
    );
    if (!isStarted)
      onError(failed("OVERLOADED", "too many admin commands are running; try again later"));
  }

  #answer(question: SurveyQuestion, reply: (answer: unknown) => void): void {
    if (question.ask === "repair") this.#deps.repair(reply);
    else if (question.ask === "cleanup") reply(this.#deps.cleanup());
    else if (question.ask === "checkpoint") answerCheckpoint(this.#deps, question, reply);
    else if (question.ask === "epoch") this.#epochWaiters.waitFor(question.epoch, reply);
    else if (question.ask === "force") {
      this.#deps.expectForced(question.generation);
      reply({ generation: question.generation });
    } else answerQuestion(this.#deps, question, reply);
  }
}

/** Returns the parsed key with its JSON form for surveys, or undefined if the key is invalid. */
function parseKeyArguments({ bucket = "", key }: AdminArguments) {
  if (!isBucket(bucket) || !isHexKey(key)) return undefined;
  return { ...keyFromHex(bucket, key), json: { bucket, key } };
}
