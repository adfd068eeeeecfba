/**
 * The commands of operators: each takes JSON and answers JSON. What concerns the whole cluster is
 * asked of every live node at that moment (survey.ts); what changes the ring goes through an epoch.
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

/** Acts that change something, or make the cluster work for it. */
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
/** A node that has not got an epoch by then is slow to all the world, and not waited for. */
const everywhereMsMax = 1_000;
/** Of the time that a change has: to find out why it was not agreed on. */
const explainPart = 0.2;

export interface AdminParts extends Omit<MembershipParts, "reports" | "announce"> {
  readonly r: number;
  readonly w: number;
  readonly standing: ReplicaStateView;
  /** It was put back from an old copy, and waits for others to tell it its votes. */
  hasForgottenVotes(): boolean;
  /** A ring of this generation will be forced: in it this node may vote, whatever it forgot. */
  expectForced(generation: number): void;
  transfers(): readonly TransferReport[];
  cleanup(): CleanupReport;
  scan(now: Millis, command: ScanCommand, answer: ResultCallback): void;
  /** Compares every partition that this node holds with its other holders, now. */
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

  /** `by` is whoever the edge has let in, for the record of what was changed. */
  request(now: Millis, command: AdminCommand, by: string, reply: ResultCallback): void {
    this.#now = now;
    const answer = this.#recorded(command, by, reply);
    const given = tryParseJson(command.arguments || "{}");
    if (!isObject(given)) {
      answer(failed("INVALID_ARGUMENT", `the arguments of ${command.name} are not a JSON object`));
      return;
    }
    const run = Object.hasOwn(this.#commands, command.name)
      ? this.#commands[command.name]
      : undefined;
    if (run !== undefined) run({ now, deadlineMs: command.deadlineMs, given, answer });
    else answer(failed("INVALID_ARGUMENT", `there is no command ${JSON.stringify(command.name)}`));
  }

  /** What changes something is told when it has ended, however it did. */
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

  /** Until every live node has answered, or taken too long. */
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
    if (key === undefined) return failed("INVALID_ARGUMENT", "locate needs a key in hex");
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
      answer(failed("INVALID_ARGUMENT", "versions needs a key in hex"));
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

  /** Where too few agree it is said who is missing, and what to do about it. */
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
    if (!isAsked) refused(failed("OVERLOADED", "too many operators' commands run; try again"));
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

/** A key as operators name it, and the same as nodes ask each other for it. */
function keyOfArguments({ bucket = "", key }: Given) {
  if (!isBucket(bucket) || !isHexKey(key)) return undefined;
  return { ...keyFromHex(bucket, key), given: { bucket, key } };
}
