/**
 * Feeds events to the core, the node's I/O-free state machine, and performs the I/O (effects) that
 * the core requests. Messages to the node itself bypass the network. An exception stops the
 * driver, because it may have left the core's state half-changed.
 */

import type { ExecutorTask } from "../core/base/execution.ts";
import type {
  BatchedRequest,
  DrainRole,
  Effect,
  Event,
  Notice,
  StoreOutcome,
  StoreWork,
} from "../core/events.ts";
import type { Executor } from "../executor/executor.ts";
import type { CallerId, Millis, NodeId, Partition, RequestId } from "../model/base/ids.ts";
import type { PubSubCall } from "../model/base/pubsub-messages.ts";
import type { RingState } from "../model/ring/ring-state.ts";
import type { Command, Result } from "../protocol/commands.ts";
import type { Message } from "../protocol/messages.ts";
import type { RedisJob, RedisOutcome } from "../redis/run.ts";
import { ClusterLog } from "./logging/cluster-log.ts";
import { type Log, throttleLog } from "./logging/log.ts";
import { Ticker, type TickerDeps } from "./ticker.ts";

/** The node's state machine. Each call returns the I/O actions (effects) to perform. */
export interface Core {
  start(now: Millis, wallOffsetMs: Millis): readonly Effect[];
  step(event: Event): readonly Effect[];
  /** True while a request of a client waits for a reply or a timer. */
  readonly hasRequests: boolean;
}

export interface DriverDeps extends TickerDeps {
  readonly self: NodeId;
  readonly core: Core;
  readonly log: Log;
  readonly store: {
    run(work: StoreWork, done: (outcome: StoreOutcome) => void): void;
    /** Delivers the outcomes that are ready now, instead of in a microtask. */
    deliverOutcomes(): void;
  };
  readonly executor: Pick<
    Executor,
    "submit" | "setRing" | "end" | "beforeSave" | "tick" | "pendingCommit"
  >;
  /** Never rejects. */
  evaluate(job: RedisJob): Promise<RedisOutcome>;
  send(to: NodeId, message: Message): void;
  /** Runs `action` at the end of this event-loop turn, before queued messages are written. */
  beforeFlush(action: () => void): void;
  reply(id: RequestId, result: Result): void;
  ringChanged(state: RingState): void;
  /** Reports the nodes that clients should query last: those unreachable or rebuilding. */
  downChanged(nodes: readonly NodeId[]): void;
  /** Reports that the core or an effect has thrown. The driver has already stopped. */
  onFailure(error: unknown, during: Event["kind"] | "start"): void;
  /** Lets the simulator observe each effect, and stop the driver before it. */
  beforeEffect?(effect: Effect): void;
}

/** Used to schedule microtasks: `then` is 1 µs faster than `queueMicrotask`. */
const resolvedPromise = Promise.resolve();

const refusalLogIntervalMs = 10_000;

export class Driver {
  readonly #deps: DriverDeps;
  readonly #clusterLog: ClusterLog;
  /** The next batch of events. Effects queue their events here too: `core.step` is not reentrant. */
  #eventQueue: Event[] = [];
  #isHandlingEvent = false;
  readonly #logRefusal: (refused: { readonly what: string; readonly why: string }) => void;
  readonly #ticker: Ticker;
  #isStopped = false;
  #cachedTime: Millis = 0;
  #isTimeCached = false;
  #isTimingCommit = false;

  constructor(deps: DriverDeps) {
    this.#deps = deps;
    this.#clusterLog = new ClusterLog(deps.log, deps.self);
    this.#ticker = new Ticker(deps, (everyMs, cpuMs) => this.#tick(everyMs, cpuMs));
    this.#logRefusal = throttleLog(
      (refused, suppressed) => deps.log.warn("core.refused", { ...refused, suppressed }),
      refusalLogIntervalMs,
      () => this.#now(),
    );
  }

  start(): void {
    const { core, clock } = this.#deps;
    this.#ticker.start();
    this.#isHandlingEvent = true;
    try {
      this.#executeEffects(core.start(this.#now(), clock.measureWallOffset()));
    } catch (error) {
      this.#fail(error, "start");
    }
    this.#drainEventQueue();
  }

  /** Stops the tick timer and ignores all later events. */
  stop(): void {
    this.#isStopped = true;
    this.#ticker.stop();
  }

  onMessage(from: NodeId, message: Message, epoch?: number): void {
    this.#dispatch({ kind: "message", now: this.#now(), from, epoch, message });
  }

  onRequest(id: RequestId, command: Command, by: string, caller?: CallerId): void {
    this.#deps.counters.recordRequest(command);
    if (command.kind !== "changes") this.#ticker.markActive();
    this.#dispatchInBatch({ kind: "request", now: this.#now(), id, command, by, caller });
  }

  onRequestBatch(requests: readonly BatchedRequest[]): void {
    const { counters } = this.#deps;
    counters.requests.increment("batch");
    for (const { command } of requests) counters.requests.increment(command.kind);
    this.#ticker.markActive();
    this.#dispatchInBatch({ kind: "request-batch", now: this.#now(), requests });
  }

  onPubSubCall(call: PubSubCall): void {
    this.#dispatchInBatch({ kind: "pubsub", now: this.#now(), call });
  }

  /** Reports that the local store found unreadable data in `partition`. */
  onDamage(partition: Partition): void {
    this.#dispatch({ kind: "damage", now: this.#now(), partition });
  }

  drain(role: DrainRole): void {
    this.#dispatch({ kind: "drain", now: this.#now(), role });
  }

  onLinkChanged(peer: NodeId, up: boolean): void {
    this.#ticker.markActive();
    this.#dispatch({ kind: "link", now: this.#now(), peer, up });
  }

  onAddresses(addresses: ReadonlyMap<NodeId, string>): void {
    this.#dispatch({ kind: "addresses", now: this.#now(), addresses });
  }

  #tick(everyMs: Millis, cpuMs: Millis): void {
    const wallOffsetMs = this.#deps.clock.measureWallOffset();
    this.#isTimeCached = false;
    this.#dispatch({ kind: "tick", now: this.#now(), everyMs, wallOffsetMs, cpuMs });
    if (this.#isStopped) return;
    this.#deps.executor.tick(this.#now());
    this.#timeCommit();
  }

  /** Lets the core time one of the executor's commits at a time, which shows it the health of the disk. */
  #timeCommit(): void {
    const commit = this.#deps.executor.pendingCommit;
    if (commit === undefined || this.#isTimingCommit) return;
    this.#isTimingCommit = true;
    this.#dispatchInBatch({ kind: "commit-started", now: this.#now() });
    commit.onEnd((failure) => {
      this.#isTimingCommit = false;
      this.#dispatchInBatch({ kind: "commit-ended", now: this.#now(), failure });
    });
  }

  readonly #onExecuted = (task: ExecutorTask, result: Result | undefined): void =>
    this.#dispatchInBatch({ kind: "executed", now: this.#now(), task, result });

  /** Returns the time, cached until the next microtask to avoid a clock read for every event. */
  #now(): Millis {
    if (!this.#isTimeCached) {
      this.#isTimeCached = true;
      this.#cachedTime = this.#deps.clock.now();
      void resolvedPromise.then(this.#clearCachedTime);
    }
    return this.#cachedTime;
  }

  readonly #clearCachedTime = (): void => {
    this.#isTimeCached = false;
  };

  /**
   * Starts the queued gets and puts. A put is sent to the other owners after the local store has
   * applied it. Handling that outcome at once saves an event-loop turn and a frame to each owner.
   */
  readonly #flush = (): void => {
    this.#dispatch({ kind: "flush", now: this.#now() });
    this.#deps.store.deliverOutcomes();
    if (!this.#isHandlingEvent) this.#drainEventQueue();
  };

  /** Queues the event and drains the queue synchronously, unless a drain is already running. */
  #dispatch(event: Event): void {
    this.#eventQueue.push(event);
    if (!this.#isHandlingEvent) this.#drainEventQueue();
  }

  /** Handles the event in a microtask, together with the others from the same frame or commit. */
  #dispatchInBatch(event: Event): void {
    if (this.#eventQueue.length === 0) void resolvedPromise.then(() => this.#drainEventQueue());
    this.#eventQueue.push(event);
  }

  /**
   * Steps the core through all queued events, then performs their effects in order. Running one stage
   * at a time saves CPU time on large batches, such as those of `getMany` and `putMany`.
   */
  #drainEventQueue(): void {
    this.#isHandlingEvent = true;
    while (this.#eventQueue.length > 0) {
      const events = this.#eventQueue;
      this.#eventQueue = [];
      let i = 0;
      try {
        const effects: (readonly Effect[])[] = [];
        for (; i < events.length && !this.#isStopped; i++)
          effects.push(this.#deps.core.step(events[i]!));
        for (i = 0; i < effects.length && !this.#isStopped; i++) this.#executeEffects(effects[i]!);
      } catch (error) {
        this.#fail(error, events[i]!.kind);
      }
    }
    this.#isHandlingEvent = false;
  }

  #fail(error: unknown, during: Event["kind"] | "start"): void {
    this.stop();
    this.#deps.onFailure(error, during);
  }

  #executeEffects(effects: readonly Effect[]): void {
    for (const effect of effects) {
      this.#deps.beforeEffect?.(effect);
      if (this.#isStopped) return;
      switch (effect.kind) {
        case "send":
          if (effect.to === this.#deps.self) this.#sendToSelf(effect.message);
          else this.#send(effect.to, effect.message);
          break;
        case "store":
          if (effect.work.kind === "save-meta") this.#deps.executor.beforeSave();
          this.#runStoreWork(effect.ticket, effect.work);
          break;
        case "evaluate":
          void this.#evaluate(effect.ticket, effect.job);
          break;
        case "execute":
          this.#deps.executor.submit(effect.executions, this.#onExecuted);
          this.#timeCommit();
          break;
        case "end-executor":
          this.#deps.executor.end();
          break;
        case "reply":
          this.#deps.reply(effect.id, effect.result);
          break;
        case "schedule-flush":
          this.#deps.beforeFlush(this.#flush);
          break;
        case "ring":
          this.#deps.executor.setRing(effect.state);
          this.#deps.ringChanged(effect.state);
          this.#clusterLog.setRing(effect.state);
          break;
        case "down":
          this.#deps.downChanged([...effect.nodes, ...effect.rebuilding]);
          this.#clusterLog.setDownPeers(effect.nodes);
          break;
        case "notice":
          this.#logNotice(effect.notice);
          break;
      }
    }
  }

  /**
   * The request for a local page waits for the end of the turn, when those for the peers are written. The
   * store would otherwise read its whole page first, and the replicas would read one after the other.
   */
  #sendToSelf(message: Message): void {
    const { self, beforeFlush } = this.#deps;
    if (message.kind !== "range" && message.kind !== "list") this.onMessage(self, message);
    else beforeFlush(() => this.onMessage(self, message));
  }

  #send(to: NodeId, message: Message): void {
    this.#deps.counters.recordSent(message);
    if (!backgroundMessageKinds.has(message.kind) && !isPoll(message)) this.#ticker.markActive();
    this.#deps.send(to, message);
  }

  /** Runs a storage operation. `ticket` is the ID that matches the outcome to the operation. */
  #runStoreWork(ticket: number, work: StoreWork): void {
    this.#deps.store.run(work, (outcome) =>
      this.#dispatchInBatch({ kind: "stored", now: this.#now(), ticket, outcome }),
    );
  }

  async #evaluate(ticket: number, job: RedisJob): Promise<void> {
    const outcome = await this.#deps.evaluate(job);
    this.#dispatchInBatch({ kind: "evaluated", now: this.#now(), ticket, outcome });
  }

  #logNotice(notice: Notice): void {
    const { kind, ...fields } = notice;
    const { log, counters } = this.#deps;
    counters.notices.increment(kind);
    if (notice.kind === "write-resolved") counters.writesResolved.increment(notice.outcome);
    if (notice.kind === "hints-delivered") counters.hintsDelivered += notice.keys;
    switch (notice.kind) {
      // `ClusterLog` logs each epoch with its changes.
      case "epoch":
        break;
      // A "forgotten" notice means that the node's data directory was replaced by an older copy.
      case "forgotten":
      case "moves-stuck":
      case "checkpoint-without-hold":
      case "snapshot-dropped":
      // This event always has a key, which the operator needs for the remedy.
      case "unmerged-key":
      case "clock-stepped":
        log.warn(`node.${kind}`, fields);
        break;
      case "values-discarded":
        log.warn("bucket.values-discarded", fields);
        break;
      case "clock-skew":
        log.error("peer.clock-skew", fields);
        break;
      case "clock-synchronized":
        log.info("peer.clock-synchronized", fields);
        break;
      case "slow-request":
        log.warn("request.slow", fields);
        break;
      case "refused":
        this.#logRefusal({ what: notice.what, why: notice.why });
        break;
      case "audit":
        log.audit("command.done", fields);
        break;
      case "read-repair":
        // Keys are user data, so routine events omit them.
        log.debug("node.read-repair", { node: notice.node });
        break;
      default:
        log.debug(`node.${kind}`, fields);
    }
  }
}

/** Even idle nodes send these kinds of message, so sending one does not count as activity. */
const backgroundMessageKinds: ReadonlySet<Message["kind"]> = new Set<Message["kind"]>([
  "ping",
  "pong",
  "gossip",
  "gossip-reply",
  "lives",
  "lives-ask",
  "tree-open",
  "tree-close",
  "rounds",
  "filled",
] as const);

/** Idle watches poll too. */
function isPoll(message: Message): boolean {
  if (message.kind === "forward") return message.command.kind === "changes";
  return message.kind === "forward-reply" && message.result.kind === "changes";
}
