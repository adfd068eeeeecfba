/**
 * Runs the server's `Driver` for each simulated node, with virtual timers and the simulated network.
 * An exception in the core ends the run.
 */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { Effect, StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import type { Entry } from "../../../src/model/versions/versions.ts";
import type { Commit } from "../../../src/protocol/local-calls.ts";
import type { Message } from "../../../src/protocol/messages.ts";
import { RedisRun, runJob, sharesLocks } from "../../../src/redis/run.ts";
import { type Core, Driver } from "../../../src/server/driver.ts";
import { silentLog } from "../../../src/server/logging/log.ts";
import { NodeCounters } from "../../../src/server/metrics/counters.ts";
import { Lua } from "../../../src/server/redis/lua.ts";
import type { InvariantMonitor } from "../checkers/invariant-monitor.ts";
import { costOfEvent, costOfExecution, costOfStoreWork } from "./cpu-costs.ts";
import {
  type Host,
  runEvent,
  type SimIncarnation,
  type UntimedEvent,
  whenRunning,
} from "./host.ts";
import type { Timeline } from "./timeline.ts";
import type { Trace } from "./trace.ts";

export interface SimDriverDeps {
  readonly timeline: Timeline;
  readonly trace: Trace;
  readonly monitor: InvariantMonitor;
  /**
   * Hook called before each effect. If the hook crashes the node, the node's remaining effects are
   * discarded.
   */
  beforeEffect(node: NodeId, effect: Effect): void;
  onNotice(node: NodeId, effect: Extract<Effect, { kind: "notice" }>): void;
  onExecutorCommit(node: NodeId, entries: readonly Entry[]): void;
  /** Returns the time that the script takes. */
  onScript(seed: number): number;
  onDownChanged(incarnation: SimIncarnation): void;
  /** Sends a message to another node. */
  post(from: NodeId, to: NodeId, message: Message): void;
}

/** Length of a turn of an idle event loop. Replica requests within one turn are batched. */
const turnMs = 0.2;

/** A node that handles more events at one instant is in a loop, which the timeline cannot see. */
const stepsPerInstantMax = 1_000_000;

/** Created before any run, because it reads a file. */
const lua = new Lua();

export class SimDriver {
  readonly #deps: SimDriverDeps;

  constructor(deps: SimDriverDeps) {
    this.#deps = deps;
  }

  start(host: Host, incarnation: SimIncarnation): void {
    const { timeline, monitor } = this.#deps;
    const { clock, store, executor, eventLoop, pendingReplies } = incarnation;
    const run = (action: () => void): void => this.#run(host, incarnation, action);
    const after = (ms: number, action: () => void): void =>
      timeline.afterSync(ms, () => run(action));
    const callBack = (action: () => void): void => this.#runCallback(host, incarnation, action);
    incarnation.evaluate = (job) => {
      const runMs = this.#deps.onScript(job.seed);
      // As in `ScriptThreads`, such a job gets only a first attempt of 10 ms.
      const isInterrupted = sharesLocks(job) && runMs > 10;
      const outcome = isInterrupted ? new RedisRun(job).outcome() : runJob(job, lua);
      const delayMs = isInterrupted ? 10 : runMs;
      return new Promise((resolve) => after(delayMs, () => resolve(outcome)));
    };
    const checkStoreResult = (work: StoreWork, outcome: StoreOutcome): void => {
      // The store would treat a checker's exception as its own failure.
      try {
        if (host.incarnation === incarnation) monitor.onStoreResult(host.id, work, outcome);
      } catch (error) {
        timeline.fail(error);
      }
    };
    // The checkers treat the executor's records like those that a leader has sent to this replica.
    incarnation.onExecutorCommit = (entries) => {
      this.#deps.onExecutorCommit(host.id, entries);
      const writes = entries.map((entry) => ({ ...entry, round: 0 }));
      checkStoreResult({ kind: "replicate", writes }, { kind: "replicated", rejected: [] });
    };
    incarnation.driver = new Driver({
      self: host.id,
      core: instrumentedCore(incarnation),
      clock,
      cpuMs: () => eventLoop.cpuMs,
      repeat: (everyMs, action) => {
        let isCancelled = false;
        const fire = (): void => {
          if (isCancelled) return;
          after(everyMs, fire);
          action();
        };
        after(everyMs, fire);
        return () => {
          isCancelled = true;
        };
      },
      log: silentLog,
      counters: new NodeCounters(),
      store: {
        run: (work, done) => {
          if (eventLoop.hasCosts) eventLoop.charge(costOfStoreWork(work));
          store.run(work, (outcome) => {
            checkStoreResult(work, outcome);
            this.#runCallback(host, incarnation, () => done(outcome));
          });
        },
        deliverOutcomes: () => store.deliverOutcomes(),
      },
      executor: {
        submit: (executions, report) => {
          if (eventLoop.hasCosts)
            for (const one of executions) eventLoop.charge(costOfExecution(one));
          executor.submit(executions, (task, result) => callBack(() => report(task, result)));
        },
        setRing: (ring) => executor.setRing(ring),
        beforeSave: () => executor.beforeSave(),
        end: () => executor.end(),
        tick: (now) => executor.tick(now),
        get pendingCommit(): Commit | undefined {
          const commit = executor.pendingCommit;
          return (
            commit && { onEnd: (done) => commit.onEnd((failure) => callBack(() => done(failure))) }
          );
        },
      },
      evaluate: incarnation.evaluate,
      send: (to, message) => eventLoop.send(() => this.#deps.post(host.id, to, message)),
      beforeFlush: (action) =>
        eventLoop.hasWaitingEvents
          ? eventLoop.setImmediate(() => run(action))
          : after(turnMs, action),
      reply: (id, result) => {
        const onReply = pendingReplies.get(id);
        pendingReplies.delete(id);
        onReply?.(result);
      },
      ringChanged: (state) => monitor.onRingInstalled(host.id, state),
      downChanged: (nodes) => {
        incarnation.downNodes = nodes;
        this.#deps.onDownChanged(incarnation);
      },
      onFailure: (error) =>
        timeline.afterTurn(() => {
          throw error;
        }),
      beforeEffect: (effect) => {
        this.#deps.beforeEffect(host.id, effect);
        if (host.incarnation === incarnation) this.#observe(host.id, effect);
      },
    });
    timeline.markAsyncWork();
    incarnation.driver.start();
  }

  /** Passes an event to the node's driver, as the server layer does. */
  step(host: Host, incarnation: SimIncarnation, event: UntimedEvent): void {
    const action = (): void => deliver(incarnation.driver!, event);
    if (event.kind === "damage") this.#runCallback(host, incarnation, action);
    else this.#run(host, incarnation, action);
  }

  #run(host: Host, incarnation: SimIncarnation, action: () => void): void {
    runEvent(host, incarnation, () => {
      // The driver uses microtasks to batch events and to expire its cached time.
      this.#deps.timeline.markAsyncWork();
      action();
    });
  }

  /** The store calls the driver directly, so its callbacks wait for no other event. */
  #runCallback(host: Host, incarnation: SimIncarnation, action: () => void): void {
    whenRunning(host, () => {
      this.#deps.timeline.markAsyncWork();
      if (host.incarnation === incarnation) action();
    });
  }

  #observe(node: NodeId, effect: Effect): void {
    const { timeline, trace, monitor } = this.#deps;
    if (effect.kind === "send") monitor.onSend(node, effect.to, effect.message);
    if (effect.kind !== "notice") return;
    trace.recordNotice(timeline.now, node, effect.notice);
    monitor.onNotice(node, effect.notice);
    this.#deps.onNotice(node, effect);
  }
}

function deliver(driver: Driver, event: UntimedEvent): void {
  if (event.kind === "message") driver.onMessage(event.from, event.message, event.epoch);
  else if (event.kind === "request")
    driver.onRequest(event.id, event.command, event.by ?? "", event.caller);
  else if (event.kind === "request-batch") driver.onRequestBatch(event.requests);
  else if (event.kind === "pubsub") driver.onPubSubCall(event.call);
  else if (event.kind === "damage") driver.onDamage(event.partition);
  else if (event.kind === "drain") driver.drain(event.role);
  else if (event.kind === "link") driver.onLinkChanged(event.peer, event.up);
  else if (event.kind === "addresses") driver.onAddresses(event.addresses);
  else unreachable(event);
}

/** Charges CPU time for each event, and detects loops. */
function instrumentedCore({ node: core, eventLoop }: SimIncarnation): Core {
  let instant = 0;
  let steps = 0;
  return {
    start: (now, wallOffsetMs) => core.start(now, wallOffsetMs),
    get hasRequests() {
      return core.hasRequests;
    },
    step: (event) => {
      steps = event.now === instant ? steps + 1 : 0;
      instant = event.now;
      if (steps > stepsPerInstantMax) throw new Error(`a node loops on ${event.kind} events`);
      if (eventLoop.hasCosts) eventLoop.charge(costOfEvent(event));
      return core.step(event);
    },
  };
}
