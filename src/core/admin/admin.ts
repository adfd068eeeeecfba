/**
 * Dispatches admin commands, which take and return JSON. Cluster-wide queries survey every live
 * node (survey.ts). Ring changes go through consensus.
 */

import type { ScrubAction } from "../base/damage.ts";
import { type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { Command, Result, ResultCallback } from "../commands.ts";
import type { SurveyMessage } from "../messages.ts";
import type { Propose } from "../node-context.ts";
import type { ScanCommand } from "../requests/scan.ts";
import { clusterProtocolOf, currentMemberIds, type RingState } from "../ring/ring-state.ts";
import type { GcReport } from "../tombstone-gc/collector.ts";
import { buildBucketListing, reportBuckets } from "./bucket-listing.ts";
import { bucketCommands } from "./buckets.ts";
import { bindCertificateCommand } from "./certificates.ts";
import { answerCheckpoint, checkpointResult, parseCheckpointArguments } from "./checkpoint.ts";
import { diagnoseQuorumLoss } from "./force.ts";
import {
  type AdminArguments,
  type AdminHandler,
  type AdminRequest,
  json,
  requireProtocol2,
  tryParseJson,
} from "./handler.ts";
import { type MembershipDeps, membershipCommands } from "./membership.ts";
import { ProtocolUpgrade } from "./protocol-upgrade.ts";
import {
  estimateRebalanceTime,
  estimateTransferTime,
  formatHash,
  keyFromHex,
  type ReportDeps,
  reportState,
  reportVersions,
} from "./report.ts";
import { scanBuckets } from "./scan-buckets.ts";
import { buildStatus } from "./status.ts";
import { reportStorage, selectMembers, storageResult } from "./storage.ts";
import { EpochWaiters, Surveys } from "./survey.ts";
import {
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
  "scrub",
  "bucket-create",
  "bucket-set",
  "bucket-drop",
  "compact",
  "checkpoint",
  "rotate-context-key",
]);
const auditCharactersMax = 500;
const broadcastTimeoutMs = 1_000;
/** Fraction of a ring change's timeout that is reserved for finding out why a quorum failed. */
const diagnosisTimeFraction = 0.2;

export interface AdminDeps extends ReportDeps, Pick<MembershipDeps, "propose" | "force"> {
  /** The node's default read quorum `r` and write quorum `w`. */
  readonly r: number;
  readonly w: number;
  /**
   * Records the ring generation that `ring force` is about to create. This node may vote in that
   * generation even if it lost its earlier Paxos votes.
   */
  expectForcedGeneration(generation: number): void;
  gcReport(): GcReport;
  /** Returns how far each live member's clock is ahead of the median clock. */
  clockSkews(): ReadonlyMap<NodeId, Millis>;
  scan(now: Millis, command: ScanCommand, answer: ResultCallback): void;
  /** Runs anti-entropy on the partitions with all live replicas. */
  repair(done: (outcome: RepairReport) => void, partitions: readonly Partition[]): void;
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
    this.#surveys = new Surveys(deps, (question, reply) =>
      this.#answerSurvey(parseQuestion(question), reply),
    );
    this.#protocolUpgrade = new ProtocolUpgrade(deps, this.#surveys);
    const membership = {
      ...deps,
      propose: this.#propose,
      collectReports: this.#collectReports,
      announceGeneration: this.#announceGeneration,
    };
    this.#commands = {
      status: (request) => this.#handleStatus(request),
      ring: ({ answer }) => answer(json(deps.ring().state)),
      locate: ({ args, answer }) => answer(this.#locateKey(args)),
      versions: (request) => this.#handleVersions(request),
      hints: (request) => this.#handleHints(request),
      repair: (request) => this.#handleRepair(request),
      storage: (request) => this.#handleStorage(request, { compact: false }),
      compact: (request) => this.#handleStorage(request, { compact: true }),
      scrub: (request) =>
        this.#handleScrub(request.args["acceptLoss"] === true ? "accept-loss" : "start", request),
      "scrub-progress": (request) => this.#handleScrub("poll", request),
      sizes: (request) => this.#handleSizes(request),
      transfers: (request) => this.#handleTransfers(request),
      cleanup: (request) => this.#handleCleanup(request),
      "scan-buckets": (request) => scanBuckets(request, deps.scan),
      ...membershipCommands(membership),
      "bind-certificate": bindCertificateCommand(deps),
      ...bucketCommands({
        ...membership,
        listWithData: (request) => this.#handleBucketList(request),
        waitForEpoch: (epoch, done) => this.#broadcast({ ask: "epoch", epoch }, done),
      }),
      checkpoint: (request) => this.#handleCheckpoint(request),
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
    const handler = Object.hasOwn(this.#commands, command.name) && this.#commands[command.name];
    // Keep the error text below: clients match it to detect an older server (client/scan.ts).
    if (handler) handler({ now, deadlineMs: command.deadlineMs, args, answer });
    else answer(failed("INVALID_ARGUMENT", `there is no command ${JSON.stringify(command.name)}`));
  }

  #withAuditLog(command: AdminCommand, by: string, reply: ResultCallback): ResultCallback {
    if (!auditedCommands.has(command.name)) return reply;
    return (result) => {
      const outcome = result.kind === "failed" ? result.code : "ok";
      const detail = command.arguments.slice(0, auditCharactersMax);
      this.#deps.effects.notice({ kind: "audit", act: command.name, by, outcome, detail });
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

  /** Sends the question to all live nodes. Calls `done` when all reply, or on timeout. */
  #broadcast(question: SurveyQuestion, done: () => void): void {
    if (!this.#surveys.ask(this.#now, question, broadcastTimeoutMs, () => done())) done();
  }

  #announceGeneration: MembershipDeps["announceGeneration"] = (announcement, done) => {
    const { generation, required, deadline } = announcement;
    const send = (awaited: readonly NodeId[], recipients?: readonly NodeId[]): void => {
      const onAnswers = (answers: ReadonlyMap<NodeId, unknown>): void => {
        const silent = awaited.filter((node) => !answers.has(node));
        const isAnyLive = silent.some((node) => this.#deps.liveness.isLive(node));
        if (isAnyLive && this.#now < deadline) send(silent, silent);
        else done(silent);
      };
      const timeoutMs = Math.min(broadcastTimeoutMs, deadline - this.#now);
      const question = { ask: "force", generation } as const;
      if (!this.#surveys.ask(this.#now, question, timeoutMs, onAnswers, recipients)) done(awaited);
    };
    send(required);
  };

  #handleCheckpoint({ deadlineMs, args, answer }: AdminRequest): void {
    const question = parseCheckpointArguments(args, this.#deps.ring());
    if ("kind" in question) answer(question);
    else {
      this.#runSurvey(question, deadlineMs, answer, (reports) => {
        answer(checkpointResult(question, this.#deps.ring(), reports));
      });
    }
  }

  #handleStatus({ deadlineMs, args, answer }: AdminRequest): void {
    const { r, w, liveness } = this.#deps;
    const earlier = isPreviousStatus(args) ? args : undefined;
    const question = { ask: "state", partitions: earlier?.differing } as const;
    this.#runSurvey(question, deadlineMs, answer, (reports) => {
      const { state } = this.#deps.ring();
      const isLive = (node: NodeId): boolean => liveness.isLive(node);
      const clockSkews = this.#deps.clockSkews();
      answer(json(buildStatus({ state, r, w, reports, earlier, clockSkews, isLive })));
    });
  }

  #handleHints({ deadlineMs, answer }: AdminRequest): void {
    this.#runSurvey({ ask: "state" }, deadlineMs, answer, (reports) => {
      const hints = [...reports].flatMap(([holder, report]) =>
        report.hints.map(({ target, keys }) => ({ holder, target, keys })),
      );
      answer(json({ hints }));
    });
  }

  #locateKey(given: AdminArguments): Result {
    const key = parseKeyArguments(given);
    if (key === undefined)
      return failed("INVALID_ARGUMENT", 'the "locate" command requires a hex-encoded key');
    const ring = this.#deps.ring();
    const partition = ring.partitionOf(key);
    const describeNode = (id: NodeId) => ({
      id,
      address: ring.state.members.find((member) => member.id === id)?.address ?? "",
      live: this.#deps.liveness.isLive(id),
    });
    const owners = ring.owners(partition);
    const fallbacks = ring.preferenceList(partition).filter((id) => !owners.includes(id));
    return json({
      token: formatHash(key),
      partition,
      partitions: ring.partitions,
      owners: owners.map(describeNode),
      standIns: fallbacks.map(describeNode),
      future: ring.pendingOwners(partition)?.map(describeNode) ?? null,
    });
  }

  #handleVersions({ deadlineMs, args, answer }: AdminRequest): void {
    const key = parseKeyArguments(args);
    if (key === undefined) {
      answer(failed("INVALID_ARGUMENT", 'the "versions" command requires a hex-encoded key'));
      return;
    }
    const partition = this.#deps.ring().partitionOf(key);
    const question = { ask: "versions", ...key.json } as const;
    this.#runSurvey(question, deadlineMs, answer, (reports) => {
      const owners = this.#deps.ring().owners(partition);
      const replicas = [...reports]
        .map(([node, report]) => ({ node, isOwner: owners.includes(node), ...report }))
        .sort((a, b) => Number(b.isOwner) - Number(a.isOwner) || a.node - b.node);
      answer(json({ partition, owners, replicas }));
    });
  }

  #handleTransfers({ deadlineMs, answer }: AdminRequest): void {
    this.#runSurvey({ ask: "transfers" }, deadlineMs, answer, (reports) => {
      const byNode = [...reports.values()].map((report) => report.transfers);
      const { state } = this.#deps.ring();
      const timeLeftMs = estimateRebalanceTime(state, byNode.map(estimateTransferTime));
      answer(json({ moves: state.moves.length, timeLeftMs, transfers: byNode.flat() }));
    });
  }

  #handleCleanup({ deadlineMs, answer }: AdminRequest): void {
    this.#runSurvey({ ask: "cleanup" }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, report]) => ({ node, ...report }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node) }));
    });
  }

  /** The reply has `partitions` only if the repair was restricted to them, which needs protocol 2. */
  #handleRepair({ deadlineMs, args, answer }: AdminRequest): void {
    const partitions =
      clusterProtocolOf(this.#deps.ring().state) >= 2 ? args["partitions"] : undefined;
    const question = parseQuestion({ ask: "repair", partitions });
    if (question?.ask !== "repair") {
      answer(failed("INVALID_ARGUMENT", '"partitions" must be a list of partition numbers'));
      return;
    }
    this.#runSurvey<"repair">(question, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, report]) => ({ node, ...report }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node), partitions }));
    });
  }

  #repairLocally(
    partitions: readonly Partition[] | undefined,
    reply: (report: RepairReport) => void,
  ): void {
    const held = this.#deps.ring().heldPartitions();
    const wanted = new Set(partitions ?? held);
    this.#deps.repair(
      reply,
      held.filter((partition) => wanted.has(partition)),
    );
  }

  #handleBucketList({ deadlineMs, args, answer }: AdminRequest): void {
    const question = parseQuestion({ ask: "buckets", only: args["only"] });
    if (question?.ask !== "buckets") {
      answer(failed("INVALID_ARGUMENT", '"only" must be a list of bucket names'));
      return;
    }
    const { state, self } = this.#deps.ring();
    // Protocol 1 peers do not know this question.
    const recipients = clusterProtocolOf(state) >= 2 ? undefined : [self];
    this.#runSurvey<"buckets">(
      question,
      deadlineMs,
      answer,
      (reports) => answer(json(buildBucketListing(state, question, reports))),
      recipients,
    );
  }

  #handleStorage(
    { deadlineMs, args, answer }: AdminRequest,
    { compact }: { compact: boolean },
  ): void {
    const { state } = this.#deps.ring();
    const members = requireProtocol2(state) ?? selectMembers(state, args["node"]);
    if ("kind" in members) {
      answer(members);
      return;
    }
    this.#runSurvey<"storage">(
      { ask: "storage", compact },
      deadlineMs,
      answer,
      (reports) => answer(storageResult(members, reports)),
      members.map(({ id }) => id),
    );
  }

  #handleScrub(action: ScrubAction, { deadlineMs, answer }: AdminRequest): void {
    const { state } = this.#deps.ring();
    if (clusterProtocolOf(state) < 2) {
      answer(failed("NOT_READY", "verify needs protocol 2; retry when every member is upgraded"));
      return;
    }
    this.#runSurvey({ ask: "scrub", action }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, report]) => ({ node, ...report }));
      const unreachable = currentMemberIds(state).filter((node) => !reports.has(node));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node), unreachable }));
    });
  }

  #handleSizes({ deadlineMs, answer }: AdminRequest): void {
    this.#runSurvey({ ask: "state" }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, { bytes }]) => ({ node, bytes }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node) }));
    });
  }

  #collectReports: MembershipDeps["collectReports"] = (timeoutMs, onError, done) => {
    this.#runSurvey({ ask: "state" }, timeoutMs, onError, done);
  };

  /** Proposes a ring change. Adds the missing voters and a remedy to any quorum error. */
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

  /** Sends the question to every live node and passes the replies to `done`. */
  #runSurvey<Ask extends keyof SurveyAnswers>(
    question: SurveyQuestion & { readonly ask: Ask },
    deadlineMs: Millis,
    onError: (why: Failed) => void,
    done: (reports: ReadonlyMap<NodeId, SurveyAnswers[Ask]>) => void,
    recipients?: readonly NodeId[],
  ): void {
    if (this.#surveys.ask<Ask>(this.#now, question, deadlineMs * 0.8, done, recipients)) return;

    onError(failed("OVERLOADED", "too many admin commands are running; try again later"));
  }

  /** Builds this node's reply to an admin query that was sent to every live node. */
  #answerSurvey(question: SurveyQuestion | undefined, reply: (answer: unknown) => void): void {
    if (question === undefined) reply({ failure: "unknown question" });
    else if (question.ask === "state") reportState(this.#deps, question.partitions, reply);
    else if (question.ask === "transfers") reply({ transfers: this.#deps.transfers() });
    else if (question.ask === "repair") this.#repairLocally(question.partitions, reply);
    else if (question.ask === "buckets") reportBuckets(this.#deps, this.#now, question, reply);
    else if (question.ask === "storage") reportStorage(this.#deps, question, reply);
    else if (question.ask === "cleanup") reply(this.#deps.gcReport());
    else if (question.ask === "checkpoint") answerCheckpoint(this.#deps, question, reply);
    else if (question.ask === "epoch") this.#epochWaiters.waitFor(question.epoch, reply);
    else if (question.ask === "scrub") {
      this.#deps.effects.store({ kind: "scrub", action: question.action }, (outcome) =>
        reply(outcome.kind === "scrubbed" ? outcome.report : outcome),
      );
    } else if (question.ask === "force") {
      this.#deps.expectForcedGeneration(question.generation);
      reply({ generation: question.generation });
    } else reportVersions(this.#deps, keyFromHex(question.bucket, question.key), reply);
  }
}

/** Parses the `bucket` and `key` arguments. Returns undefined if either is invalid. */
function parseKeyArguments({ bucket = "", key }: AdminArguments) {
  if (!isBucket(bucket) || !isHexKey(key)) return undefined;
  return { ...keyFromHex(bucket, key), json: { bucket, key } };
}
