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
import type { CleanupReport } from "../tombstone-gc/collector.ts";
import { bucketCommands } from "./buckets.ts";
import { answerCheckpoint, checkpointCommands } from "./checkpoint.ts";
import { lockOf } from "./force.ts";
import { type AdminRequest, type Given, json, type Run, tryParseJson } from "./handler.ts";
import { type MembershipParts, membershipCommands } from "./membership.ts";
import { ProtocolUpgrade } from "./protocol-upgrade.ts";
import { answerQuestion, keyFromHex, timeLeftIn, timeLeftOf } from "./report.ts";
import { scanBuckets } from "./scan-buckets.ts";
import { statusOf } from "./status.ts";
import { EpochWaits, Surveys } from "./survey.ts";
import {
  type Answers,
  type AnyQuestion,
  isAnswerTo,
  isBucket,
  isEarlier,
  isHexKey,
  isObject,
  questionIn,
  type Repaired,
} from "./survey-schema.ts";

type AdminCommand = Command & { readonly kind: "admin" };

/** Commands that change state or start cluster-wide work are written to the audit log. */
const changing: ReadonlySet<string> = new Set([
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
const everywhereMsMax = 1_000;
/** Fraction of a proposal's timeout that is reserved for diagnosing a missing voter quorum. */
const explainPart = 0.2;

export interface AdminParts extends Omit<MembershipParts, "reports" | "announce"> {
  readonly r: number;
  readonly w: number;
  readonly standing: ReplicaStateView;
  /** True while this node is in vote recovery. */
  hasForgottenVotes(): boolean;
  /** Announces a forced generation, in which this node may vote without vote recovery. */
  expectForced(generation: number): void;
  transfers(): readonly TransferReport[];
  cleanup(): CleanupReport;
  scan(now: Millis, command: ScanCommand, answer: ResultCallback): void;
  /** Runs anti-entropy on every local partition with all live replicas. */
  repair(done: (outcome: Repaired) => void): void;
}

export class Admin {
  readonly #parts: AdminParts;
  readonly #surveys: Surveys;
  readonly #protocolUpgrade: ProtocolUpgrade;
  readonly #epochWaits: EpochWaits;
  readonly #commands: Readonly<Record<string, Run>>;
  #now: Millis = 0;

  constructor(parts: AdminParts) {
    this.#parts = parts;
    this.#epochWaits = new EpochWaits(parts.ring);
    this.#surveys = new Surveys({
      ...parts,
      answer: (asked, then) => {
        const question = questionIn(asked);
        if (question === undefined) then({ failure: "unknown question" });
        else this.#answer(question, then);
      },
    });
    this.#protocolUpgrade = new ProtocolUpgrade(parts, this.#surveys);
    const membership = {
      ...parts,
      propose: this.#propose,
      reports: this.#reports,
      announce: (generation: number, done: () => void) => {
        this.#tellAll({ ask: "force", generation }, isAnswerTo.force, done);
      },
    };
    this.#commands = {
      status: (request) => this.#status(request),
      ring: ({ answer }) => answer(json(parts.ring().state)),
      locate: ({ given, answer }) => answer(this.#locate(given)),
      versions: (request) => this.#versions(request),
      hints: (request) => this.#hints(request),
      repair: (request) => this.#repair(request),
      sizes: (request) => this.#tellSizes(request),
      transfers: (request) => this.#transfers(request),
      cleanup: (request) => this.#cleanup(request),
      "scan-buckets": ({ now, deadlineMs, given, answer }) =>
        scanBuckets(given, deadlineMs, (command, done) => parts.scan(now, command, done), answer),
      ...membershipCommands(membership),
      ...bucketCommands({
        ...membership,
        everywhere: (epoch, done) => {
          this.#tellAll({ ask: "epoch", epoch }, isAnswerTo.epoch, done);
        },
      }),
      ...checkpointCommands({
        ring: parts.ring,
        ask: (now, question, deadlineMs, answer, done) =>
          this.#ask(now, question, deadlineMs, answer, done),
      }),
    };
  }

  request(now: Millis, command: AdminCommand, by: string, reply: ResultCallback): void {
    this.#now = now;
    const answer = this.#recorded(command, by, reply);
    const given = tryParseJson(command.arguments || "{}");
    if (!isObject(given)) {
      answer(failed("INVALID_ARGUMENT", `the arguments of ${command.name} must be a JSON object`));
      return;
    }
    const run = Object.hasOwn(this.#commands, command.name)
      ? this.#commands[command.name]
      : undefined;
    if (run !== undefined) run({ now, deadlineMs: command.deadlineMs, given, answer });
    else answer(failed("INVALID_ARGUMENT", `there is no command ${JSON.stringify(command.name)}`));
  }

  #recorded(
    { name, arguments: detail }: AdminCommand,
    by: string,
    reply: ResultCallback,
  ): ResultCallback {
    if (!changing.has(name)) return reply;
    return (result) => {
      const outcome = result.kind === "failed" ? result.code : "ok";
      const cut = detail.slice(0, auditCharactersMax);
      this.#parts.out.notice({ kind: "audit", act: name, by, outcome, detail: cut });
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
    this.#epochWaits.tick();
    this.#protocolUpgrade.tick(now);
  }

  /** Calls `done` when every live node has replied, or after `broadcastTimeoutMs`. */
  #tellAll<Answer>(
    question: AnyQuestion,
    isAnswer: (value: unknown) => value is Answer,
    done: () => void,
  ): void {
    const survey = { question, timeoutMs: everywhereMsMax, isAnswer };
    if (!this.#surveys.ask(this.#now, survey, () => done())) done();
  }

  #status({ now, deadlineMs, given, answer }: AdminRequest): void {
    const { r, w, liveness } = this.#parts;
    const earlier = isEarlier(given) ? given : undefined;
    const question = { ask: "state", partitions: earlier?.differing } as const;
    this.#ask(now, question, deadlineMs, answer, (reports) => {
      const { state } = this.#parts.ring();
      const isLive = (node: NodeId): boolean => liveness.isLive(node);
      answer(json(statusOf({ state, r, w, reports, earlier, isLive })));
    });
  }

  #hints({ now, deadlineMs, answer }: AdminRequest): void {
    this.#ask(now, { ask: "state" }, deadlineMs, answer, (reports) => {
      const hints = [...reports].flatMap(([holder, report]) =>
        report.hints.map(({ target, keys }) => ({ holder, target, keys })),
      );
      answer(json({ hints }));
    });
  }

  #locate(given: Given): Result {
    const key = keyOfArguments(given);
    if (key === undefined) return failed("INVALID_ARGUMENT", "locate requires a hex-encoded key");
    const ring = this.#parts.ring();
    const partition = ring.partitionOf(key);
    const place = (id: NodeId) => ({
      id,
      address: ring.state.members.find((member) => member.id === id)?.address ?? "",
      live: this.#parts.liveness.isLive(id),
    });
    const owners = ring.owners(partition);
    const rest = ring.preference(partition).filter((id) => !owners.includes(id));
    const token = [key.high, key.low].map((word) => word.toString(16).padStart(8, "0")).join("");
    return json({
      token,
      partition,
      partitions: ring.partitions,
      owners: owners.map(place),
      standIns: rest.map(place),
      future: ring.future(partition)?.map(place) ?? null,
    });
  }

  #versions({ now, deadlineMs, given, answer }: AdminRequest): void {
    const key = keyOfArguments(given);
    if (key === undefined) {
      answer(failed("INVALID_ARGUMENT", "versions requires a hex-encoded key"));
      return;
    }
    const partition = this.#parts.ring().partitionOf(key);
    const question = { ask: "versions", ...key.given } as const;
    this.#ask(now, question, deadlineMs, answer, (reports) => {
      const owners = this.#parts.ring().owners(partition);
      const replicas = [...reports]
        .map(([node, report]) => ({ node, isOwner: owners.includes(node), ...report }))
        .sort((a, b) => Number(b.isOwner) - Number(a.isOwner) || a.node - b.node);
      answer(json({ partition, owners, replicas }));
    });
  }

  #repair({ now, deadlineMs, answer }: AdminRequest): void {
    this.#ask(now, { ask: "repair" }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, repaired]) => ({ node, ...repaired }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node) }));
    });
  }

  #transfers({ now, deadlineMs, answer }: AdminRequest): void {
    this.#ask(now, { ask: "transfers" }, deadlineMs, answer, (reports) => {
      const transfers = [...reports.values()].flatMap((report) => report.transfers);
      const lefts = [...reports.values()].map((report) => timeLeftOf(report.transfers));
      const { state } = this.#parts.ring();
      const timeLeftMs = timeLeftIn(state, lefts);
      answer(json({ moves: state.moves.length, timeLeftMs, transfers }));
    });
  }

  #cleanup({ now, deadlineMs, answer }: AdminRequest): void {
    this.#ask(now, { ask: "cleanup" }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, report]) => ({ node, ...report }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node) }));
    });
  }

  #tellSizes({ now, deadlineMs, answer }: AdminRequest): void {
    this.#ask(now, { ask: "state" }, deadlineMs, answer, (reports) => {
      const nodes = [...reports].map(([node, { bytes }]) => ({ node, bytes }));
      answer(json({ nodes: nodes.sort((a, b) => a.node - b.node) }));
    });
  }

  #reports: MembershipParts["reports"] = (timeoutMs, refused, done) => {
    this.#ask(this.#now, { ask: "state" }, timeoutMs, refused, done);
  };

  /** Proposes a ring change. A quorum error names the missing voters and the remedy. */
  #propose: Propose = (now, change, done, timeoutMs) => {
    const explained = (outcome: RingState | Failed): void => {
      if (!("kind" in outcome) || outcome.code !== "QUORUM_UNAVAILABLE") {
        done(outcome);
        return;
      }
      const plain = (): void => done(outcome);
      this.#reports(explainPart * timeoutMs, plain, (reports) => {
        const { liveness } = this.#parts;
        const isLive = (node: NodeId): boolean => liveness.isLive(node);
        const lock = lockOf({ state: this.#parts.ring().state, reports, isLive });
        if (lock === null) plain();
        else done({ ...outcome, message: `${outcome.message}; ${lock}` });
      });
    };
    this.#parts.propose(now, change, explained, (1 - explainPart) * timeoutMs);
  };

  #ask<Ask extends keyof Answers>(
    now: Millis,
    question: AnyQuestion & { readonly ask: Ask },
    deadlineMs: Millis,
    refused: (why: Failed) => void,
    done: (reports: ReadonlyMap<NodeId, Answers[Ask]>) => void,
  ): void {
    const { ask }: { readonly ask: Ask } = question;
    const isAnswer: (value: unknown) => value is Answers[Ask] = isAnswerTo[ask];
    const isAsked = this.#surveys.ask(
      now,
      { question, timeoutMs: deadlineMs * 0.8, isAnswer },
      done,
    );
    if (!isAsked)
      refused(failed("OVERLOADED", "too many admin commands are running; try again later"));
  }

  #answer(question: AnyQuestion, then: (answer: unknown) => void): void {
    if (question.ask === "repair") this.#parts.repair(then);
    else if (question.ask === "cleanup") then(this.#parts.cleanup());
    else if (question.ask === "checkpoint") answerCheckpoint(this.#parts, question, then);
    else if (question.ask === "epoch") this.#epochWaits.ask(question.epoch, then);
    else if (question.ask === "force") {
      this.#parts.expectForced(question.generation);
      then({ generation: question.generation });
    } else answerQuestion(this.#parts, question, then);
  }
}

/** Returns the parsed key with its JSON form for surveys, or undefined if the key is invalid. */
function keyOfArguments({ bucket = "", key }: Given) {
  if (!isBucket(bucket) || !isHexKey(key)) return undefined;
  return { ...keyFromHex(bucket, key), given: { bucket, key } };
}
