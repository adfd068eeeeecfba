/**
 * Dispatches admin commands (command-table.ts), which take and return JSON. Cluster-wide queries
 * survey every live node (survey.ts). Ring changes go through consensus.
 */

import { type Failed, failed } from "../../model/base/failure.ts";
import type { Millis, NodeId } from "../../model/base/ids.ts";
import { documentJsonLimits, exceededJsonLimit } from "../../model/base/json-limits.ts";
import { peerTimeoutMs } from "../../model/base/timeouts.ts";
import { checkSupport } from "../../model/ring/features.ts";
import type { Member, RingState } from "../../model/ring/ring-state.ts";
import { fromWireFailure } from "../../protocol/codec/failure.ts";
import type { ResultCallback } from "../../protocol/commands.ts";
import type { SurveyMessage } from "../../protocol/messages.ts";
import { votersOf } from "../consensus/proposer.ts";
import type { Propose } from "../node-context.ts";
import { type BucketCreationDeps, BucketCreations } from "./bucket-creation.ts";
import { ClusterCheckpoints } from "./cluster-checkpoints.ts";
import type { CommandDeps } from "./command-entry.ts";
import { adminCommandEntry } from "./command-table.ts";
import { diagnoseQuorumLoss } from "./force.ts";
import { type AdminCommand, isObject, toResult, tryParseJson } from "./handler.ts";
import { knownIssues } from "./known-issues.ts";
import type { MembershipDeps } from "./membership.ts";
import { ProtocolUpgrade } from "./protocol-upgrade.ts";
import { RemovalEraser } from "./removal-eraser.ts";
import { RepeatedCreations } from "./repeated-creations.ts";
import { ScriptSharing } from "./script-sharing.ts";
import { EpochWaiters, Surveys } from "./survey.ts";
import type { AnswerDeps, PassedCommand, SurveyAnswers } from "./survey-schema.ts";

const auditCharactersMax = 500;
/** Fraction of a ring change's timeout that is reserved for finding out why a quorum failed. */
const diagnosisTimeFraction = 0.2;
/** Fraction of a command's timeout that a voter gets, so that it answers within the survey. */
const passedTimeFraction = 0.75;

/** The dependencies of handlers and survey answers, without those that `Admin` provides. */
export type AdminDeps = Omit<
  CommandDeps & AnswerDeps,
  | "runSurvey"
  | "ask"
  | "collectReports"
  | "announceGeneration"
  | "waitForEpoch"
  | "replyAtEpoch"
  | "runForPeer"
  | "shareScripts"
  | "createCheckpoint"
  | "createConsistentBucket"
  | "answerIfBucketExists"
> & { unsavedRing(): RingState | undefined };

export class Admin {
  readonly #deps: AdminDeps;
  readonly #surveys: Surveys;
  readonly #protocolUpgrade: ProtocolUpgrade;
  readonly #removalEraser: RemovalEraser;
  readonly #bucketCreations: BucketCreations;
  readonly #repeatedCreations: RepeatedCreations;
  readonly #scriptSharing: ScriptSharing;
  readonly #checkpoints: ClusterCheckpoints;
  readonly #epochWaiters: EpochWaiters;
  readonly #handlerDeps: CommandDeps & AnswerDeps;

  constructor(deps: AdminDeps) {
    this.#deps = deps;
    this.#epochWaiters = new EpochWaiters(deps.ring);
    this.#handlerDeps = {
      ...deps,
      propose: this.#propose,
      ask: (...args) => this.#surveys.ask(...args),
      runSurvey: this.#runSurvey,
      collectReports: this.#collectReports,
      announceGeneration: this.#announceGeneration,
      waitForEpoch: (epoch, done) => {
        const question = { ask: "epoch", epoch } as const;
        if (!this.#surveys.ask(this.#deps.now(), question, peerTimeoutMs, () => done())) done();
      },
      createConsistentBucket: (...args) => this.#bucketCreations.create(...args),
      answerIfBucketExists: (...args) => this.#repeatedCreations.answer(...args),
      shareScripts: (request) => this.#scriptSharing.request(request),
      createCheckpoint: (request) => this.#checkpoints.create(request),
      replyAtEpoch: (epoch, reply) => this.#epochWaiters.waitFor(epoch, reply),
      runForPeer: (command, reply) => {
        if (adminCommandEntry(command.name).needsVoter) this.#run(command, reply);
        else reply(failed("INVALID_ARGUMENT", "only a ring change may be passed to a voter"));
      },
    };
    this.#surveys = new Surveys(this.#handlerDeps);
    this.#bucketCreations = new BucketCreations({
      surveys: this.#surveys,
      diagnose: this.#diagnose,
      ...this.#handlerDeps,
    });
    this.#repeatedCreations = new RepeatedCreations({
      surveys: this.#surveys,
      waitForEpoch: this.#handlerDeps.waitForEpoch,
      ...deps,
    });
    this.#scriptSharing = new ScriptSharing(this.#handlerDeps);
    this.#checkpoints = new ClusterCheckpoints(this.#handlerDeps);
    this.#removalEraser = new RemovalEraser({ surveys: this.#surveys, ...deps });
    this.#protocolUpgrade = new ProtocolUpgrade(deps, this.#surveys);
  }

  request(command: AdminCommand, principal: string, reply: ResultCallback): void {
    const { audit, needsVoter } = adminCommandEntry(command.name);
    const send = audit ? this.#withAuditLog(command, principal, reply) : reply;
    const start = (deadlineMs: Millis): void => {
      const voter = needsVoter && this.#findOtherVoter();
      if (voter) this.#passTo(voter, { ...command, deadlineMs }, send);
      else this.#run({ ...command, deadlineMs }, send);
    };
    const { deadlineMs } = command;
    const args = command.name === "bucket-create" ? tryParseJson(command.arguments) : undefined;
    if (isObject(args)) {
      const answer = (value: object): void => send(toResult(value));
      this.#repeatedCreations.answer({ now: this.#deps.now(), deadlineMs, args, answer }, start);
    } else start(deadlineMs);
  }

  /** Returns a live voter if this node is not one, as while it joins, or if its disk would delay a vote. */
  #findOtherVoter(): NodeId | undefined {
    const { self, peers, load, ring } = this.#deps;
    const voters = votersOf(ring().state);
    const isVoter = voters.includes(self);
    if (isVoter && !load.hasSlowDisk) return undefined;
    // A leaving voter may lose its vote first. The voter's data centre is a new bucket's default home.
    const rank = ({ id, state, dc }: Member): number =>
      4 * Number(state === "leaving") +
      2 * Number(dc !== ring().dcOf(self)) +
      Number(!peers.isWorthWaiting(id, "disk"));
    const live = ring().state.members.filter(
      (one) => voters.includes(one.id) && peers.isUp(one.id) && (!isVoter || rank(one) === 0),
    );
    return live.sort((a, b) => rank(a) - rank(b))[0]?.id;
  }

  #passTo(voter: NodeId, command: AdminCommand, send: ResultCallback): void {
    const { name, arguments: text } = command;
    const deadlineMs = passedTimeFraction * command.deadlineMs;
    const question = { ask: "command", name, arguments: text, deadlineMs } as const;
    const problem = `node ${voter} did not answer the ${name} command; check its effect, and repeat it`;
    const noAnswer = failed("QUORUM_UNAVAILABLE", problem, { applied: "maybe" });
    const done = (answers: SurveyAnswers<typeof question>) => {
      const answer = answers.get(voter) ?? noAnswer;
      send(answer.kind === "failed" ? fromWireFailure(answer) : answer);
    };
    this.#runSurvey(question, command.deadlineMs, send, done, [voter]);
  }

  #run(command: PassedCommand, send: ResultCallback): void {
    const { name, deadlineMs } = command;
    const { feature, run } = adminCommandEntry(name);
    const refusal = feature && checkSupport(this.#deps.ring().state, feature, "this command");
    const now = this.#deps.now();
    const args = tryParseJson(command.arguments || "{}");
    if (!isObject(args)) {
      const excess = exceededJsonLimit(command.arguments, documentJsonLimits);
      const detail = excess === undefined ? "" : `, but this one ${excess}; send a smaller one`;
      send(failed("INVALID_ARGUMENT", `the arguments of ${name} must be a JSON object${detail}`));
    } else if (run === undefined) {
      send(failed("INVALID_ARGUMENT", `there is no command ${JSON.stringify(name)}`));
    } else if (refusal !== undefined) {
      send(refusal);
    } else {
      run(this.#handlerDeps, { now, deadlineMs, args, answer: (value) => send(toResult(value)) });
    }
  }

  #withAuditLog(command: AdminCommand, by: string, reply: ResultCallback): ResultCallback {
    return (result) => {
      const outcome = result.kind === "failed" ? result.code : "ok";
      const detail = command.arguments.slice(0, auditCharactersMax);
      this.#deps.effects.notice({ kind: "audit", act: command.name, by, outcome, detail });
      reply(result);
    };
  }

  receive(from: NodeId, message: SurveyMessage): void {
    this.#surveys.receive(from, message);
  }

  tick(now: Millis): void {
    // The upgrade reads this tick's time when its survey times out.
    this.#protocolUpgrade.tick(now);
    this.#surveys.tick(now);
    this.#epochWaiters.tick();
    this.#removalEraser.tick(now);
    this.#bucketCreations.tick(now);
    this.#repeatedCreations.tick(now);
    this.#scriptSharing.tick(now);
    this.#checkpoints.tick(now);
  }

  #announceGeneration: MembershipDeps["announceGeneration"] = (announcement, done) => {
    const { generation, required, deadline } = announcement;
    const send = (awaited: readonly NodeId[], recipients?: readonly NodeId[]): void => {
      const onAnswers = (answers: ReadonlyMap<NodeId, unknown>): void => {
        const silent = awaited.filter((node) => !answers.has(node));
        const isAnyLive = silent.some((node) => this.#deps.peers.isUp(node));
        if (isAnyLive && this.#deps.now() < deadline) send(silent, silent);
        else done(silent);
      };
      const timeoutMs = Math.min(peerTimeoutMs, deadline - this.#deps.now());
      const question = { ask: "force", generation } as const;
      if (!this.#surveys.ask(this.#deps.now(), question, timeoutMs, onAnswers, recipients))
        done(awaited);
    };
    send(required);
  };

  #collectReports: MembershipDeps["collectReports"] = (timeoutMs, onError, done, question) => {
    this.#runSurvey({ ask: "state", ...question }, timeoutMs, onError, done);
  };

  /** Proposes a ring change. Adds the missing voters and a remedy to any quorum error. */
  #propose: Propose = (now, change, done, timeoutMs) => {
    const onOutcome = (outcome: RingState | Failed): void => {
      if (!("kind" in outcome) || outcome.code !== "QUORUM_UNAVAILABLE") {
        done(outcome);
        return;
      }
      this.#diagnose(
        diagnosisTimeFraction * timeoutMs,
        (details = "a majority is live now, so try again") =>
          done({ ...outcome, message: `${outcome.message}; ${details}` }),
      );
    };
    this.#deps.propose(now, change, onOutcome, (1 - diagnosisTimeFraction) * timeoutMs);
  };

  #diagnose: BucketCreationDeps["diagnose"] = (timeoutMs, done) => {
    this.#collectReports(
      timeoutMs,
      () => done('run "kvctl status" for the cause'),
      (reports) => {
        const { peers } = this.#deps;
        const isLive = (node: NodeId): boolean => peers.isUp(node);
        const diagnosis = diagnoseQuorumLoss({ state: this.#deps.ring().state, reports, isLive });
        const faults = knownIssues(this.#deps).filter(({ severity }) => severity === "fault");
        done(
          [...faults.map(({ message }) => message), diagnosis ?? []].flat().join("; ") || undefined,
        );
      },
    );
  };

  #runSurvey: CommandDeps["runSurvey"] = (question, deadlineMs, onError, done, recipients) => {
    if (this.#surveys.ask(this.#deps.now(), question, deadlineMs * 0.8, done, recipients)) return;
    onError(failed("OVERLOADED", "too many admin commands are running; try again later"));
  };
}
