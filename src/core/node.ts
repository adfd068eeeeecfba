/**
 * The core's entry point: routes each event to a state machine and returns the resulting effects.
 * The state machines are wired together here and do not depend on each other directly.
 */

import { unreachable } from "../../native-free-engine/base/assert.ts";
import type { RefillState } from "../model/base/damage.ts";
import { EventLoopMonitor } from "../model/base/event-loop.ts";
import { type Failed, failed } from "../model/base/failure.ts";
import type { Millis, NodeId, Partition, RequestId, Ticket } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import { NumberTable } from "../model/base/number-table.ts";
import type { Random } from "../model/base/random.ts";
import { maintenanceIntervalMs } from "../model/base/timeouts.ts";
import { nameOfKey } from "../model/base/unmerged-keys.ts";
import { consistentBucketsOf, homeOwnersOf } from "../model/ring/consistent-buckets.ts";
import { removedOwnersOf } from "../model/ring/removals.ts";
import { Ring, type RingView } from "../model/ring/ring.ts";
import { isSoleMember, type RingState } from "../model/ring/ring-state.ts";
import { valueEvaluator } from "../model/updates/evaluator.ts";
import type { HealthIssue } from "../protocol/admin/health-issues.ts";
import { isInGroup } from "../protocol/codec/kinds.ts";
import type { Command, Result } from "../protocol/commands.ts";
import type {
  Heartbeat,
  Message,
  OwnerMessage,
  ReadBatchMessage,
  ReplicaMessage,
  WriteBatchMessage,
} from "../protocol/messages.ts";
import { type RunInThread, redisEvaluator, redisTransactionEvaluator } from "../redis/evaluator.ts";
import type { RedisOutcome } from "../redis/run.ts";
import { Admin, type AdminDeps } from "./admin/admin.ts";
import { knownIssues } from "./admin/known-issues.ts";
import type { ReportDeps } from "./admin/report.ts";
import { buildLocalStatus, type LocalStatus } from "./admin/status.ts";
import { Exchanges } from "./anti-entropy/exchange.ts";
import { BackgroundBudget } from "./base/background-budget.ts";
import { unknownCaller } from "./base/caller-counts.ts";
import type { ExecutorView } from "./base/execution.ts";
import { AddressUpdater } from "./consensus/address-updater.ts";
import { Epochs } from "./consensus/epochs.ts";
import { votersOf } from "./consensus/proposer.ts";
import { ConsistentKeys } from "./consistent/consistent.ts";
import { DiscardReporter } from "./consistent/discard-reporter.ts";
import { Coordinator } from "./coordinator/coordinator.ts";
import type {
  DrainRole,
  Effect,
  EffectSink,
  Event,
  Notice,
  StoreOutcome,
  StoreWork,
} from "./events.ts";
import { HintedHandoff } from "./hinted-handoff/handoff.ts";
import type { NodeContext, PeerView, Propose } from "./node-context.ts";
import { Handovers } from "./owner/handovers.ts";
import { Gossip } from "./peers/gossip.ts";
import type { HealthView } from "./peers/health.ts";
import { HeldMessages } from "./peers/held-messages.ts";
import { Incarnations } from "./peers/incarnations.ts";
import { Markers } from "./peers/markers.ts";
import { Peers } from "./peers/peers.ts";
import { StartupContact } from "./peers/startup-contact.ts";
import { PubSub, type PubSubPhase } from "./pubsub/pubsub.ts";
import type { Subscriptions } from "./pubsub/subscriptions.ts";
import { ReplicaHandler } from "./quorum/replica.ts";
import { storedReply } from "./quorum/write-replies.ts";
import { Rebalancer } from "./rebalance/rebalancer.ts";
import { ReplicaState } from "./rebalance/replica-state.ts";
import { withMergeRules } from "./requests/merge-rules.ts";
import { type QuorumTuning, quorumDefaults } from "./requests/pending-request.ts";
import { type SlowRequestOptions, SlowRequests } from "./requests/slow-requests.ts";
import { checkUnsavedRing } from "./requests/unsaved-ring.ts";
import { heldForCheckpoints, type LocalSnapshots } from "./snapshots/local-snapshots.ts";
import { type GcTuning, gcDefaults, TombstoneGc } from "./tombstone-gc/collector.ts";
import { Transactions } from "./transactions/transactions.ts";
import { StateReporter } from "./watch/state-reporter.ts";

export interface NodeOptions extends SlowRequestOptions {
  readonly self: NodeId;
  /** Process start time. Increases with each restart. */
  readonly started: Millis;
  /** The newest ring that the node has saved. */
  readonly ring: RingState;
  readonly random: Random;
  /** Serves the consistent buckets if `ring` has no other member. Without it, leaders always do. */
  readonly executor?: ExecutorView | undefined;
  /** Default read and write quorums. */
  readonly r: number;
  readonly w: number;
  /** Overrides tombstone GC timing, so that tests need not wait ten minutes for a round. */
  readonly gcTuning?: Partial<GcTuning> | undefined;
  /** Overrides the timeouts and limits of requests, so that small tests can reach them. */
  readonly quorumTuning?: Partial<QuorumTuning> | undefined;
  /** The initial rate limit of partition transfers. Default: 0, for no limit. */
  readonly transferBytesPerSecond?: number | undefined;
  /** Returns the expiry times that `status` reports for this node. Default: none. */
  readonly certificateExpiry?: ReportDeps["certificateExpiry"];
  /** Supplies the resource use in `status` and the history in `activity`. Default: none. */
  readonly monitor?: ReportDeps["monitor"];
  /** Holds the Redis scripts that peers share. Default: none. */
  readonly scriptCache?: AdminDeps["scriptCache"];
  readonly keySampler?: AdminDeps["keySampler"];
  /** The URL of the Redis port that `status` reports for this node. Default: none. */
  readonly redisUrl?: ReportDeps["redisUrl"];
  readonly keepsProtocol?: ReportDeps["keepsProtocol"];
  /** Reads a wall clock whose steps must apply before the next tick. Default: the ticks' offset. */
  readonly wallTime?: (() => Millis) | undefined;
}

type StoreCallback = (outcome: StoreOutcome, now: Millis) => void;

const noEffects: readonly Effect[] = [];
/** The ticket under which a commit of the executor is timed. Store operations start at 1. */
const commitTicket = 0;
const loggedClockStepMsMin = 1_000;
const writingWorkKinds: ReadonlySet<StoreWork["kind"]> = new Set<StoreWork["kind"]>([
  "write-batch",
  "replicate",
  "merge",
  "renew-actor",
]);

/** These wait for one commit of the WAL, so their times show the health of the disk. */
const timedWorkKinds: ReadonlySet<StoreWork["kind"]> = new Set<StoreWork["kind"]>([
  "write-batch",
  "replicate",
  "store-hints",
  "save-meta",
]);

export class Node implements EffectSink {
  readonly slowRequests: SlowRequests;
  readonly #self: NodeId;
  readonly #executor: ExecutorView | undefined;
  #localCallCount = 0;
  #ring: Ring;
  #effects: Effect[] = [];
  readonly #heldMessages = new HeldMessages();
  readonly #storeCallbacks = new NumberTable<StoreCallback>();
  readonly #evaluations = new NumberTable<(outcome: RedisOutcome, now: Millis) => void>();
  #lastTicket = 0;
  #maintenanceAt: Millis = 0;
  readonly #loop = new EventLoopMonitor(() => isSoleMember(this.#ring.state, this.#self));
  #wallOffsetMs: Millis = 0;
  readonly #peers: Peers;
  /** The version of the peers that was last published. */
  #peersVersion = 0;
  readonly #markers: Markers;
  readonly #gossip: Gossip;
  readonly #startupContact: StartupContact;
  /** Records process runs, to detect that the data directory was replaced by an older copy. */
  readonly #incarnations: Incarnations;
  /** Agrees on ring changes with Paxos. */
  readonly #epochs: Epochs;
  readonly #addressUpdater: AddressUpdater;
  readonly #rebalancer: Rebalancer;
  readonly #replicaState: ReplicaState;
  readonly #discardReporter: DiscardReporter;
  readonly #handoff: HintedHandoff;
  readonly #antiEntropy: Exchanges;
  readonly #consistentKeys: ConsistentKeys;
  readonly #handovers: Handovers;
  readonly #coordinator: Coordinator;
  readonly #transactions: Transactions;
  readonly #replicaHandler: ReplicaHandler;
  readonly #pubsub: PubSub;
  readonly #admin: Admin;
  readonly #tombstoneGc: TombstoneGc;
  readonly #backgroundBudget = new BackgroundBudget(this.#loop);

  constructor(options: NodeOptions) {
    const { self, started, ring, random, r, w, gcTuning, certificateExpiry } = options;
    this.#self = self;
    this.#executor = options.executor;
    this.#ring = new Ring(ring, self);
    this.#markers = new Markers({ started, effects: this, ring: () => this.#ring });
    const common = {
      self,
      started,
      effects: this,
      random,
      markers: this.#markers,
      wallTime: options.wallTime ?? ((now) => now + this.#wallOffsetMs),
      clockSkewMs: (): Millis => this.#peers.pings.clockSkew.largestMs(),
      loop: this.#loop,
      ring: () => this.#ring,
      startedOf: (node) => this.#gossip.heartbeatOf(node)?.started,
      share: () => this.#backgroundBudget.share(),
    } satisfies Partial<NodeContext>;
    const peers = new Peers({
      isServing: (now) => this.#backgroundBudget.isServing(now),
      isCatchingUp: () => this.#replicaState.isCatchingUp,
      onChange: () => this.#publishDownNodes(),
      reportedSuspects: () => this.#gossip.reportedSuspects(),
      ...common,
    });
    this.#peers = peers;
    const { probes } = peers;
    const context: NodeContext = { peers, load: peers.health, ...common };
    const backgroundContext: NodeContext = {
      ...context,
      effects: heldForCheckpoints(this, () => this.#consistentKeys.snapshots),
    };
    this.slowRequests = new SlowRequests({
      slowRequestMs: options.slowRequestMs,
      slowRequestKeys: options.slowRequestKeys,
      // A transaction waits for what its steps wait for, so the steps come first.
      sampleWaits: (sample) => {
        this.#coordinator.sampleWaits(sample);
        this.#transactions.sampleWaits(sample);
      },
      ...context,
    });
    const propose: Propose = (...args) => this.#epochs.propose(...args);
    // `...context` comes last for speed: a leading spread gives each object its own V8 hidden
    // class.
    const replicaState = new ReplicaState({
      members: {
        epochOf: (node) => this.#gossip.heartbeatOf(node)?.epoch,
        isComplete: (now, node, partition) =>
          this.#rebalancer.completeness.isComplete(now, node, partition),
        queryCompleteness: (node, partitions) =>
          this.#rebalancer.completeness.query(node, partitions),
      },
      ...context,
    });
    this.#replicaState = replicaState;
    this.#gossip = new Gossip({
      report: () => ({
        hints: this.#handoff.pendingHintCount(),
        rebuilding: replicaState.rebuildingCount(),
      }),
      heartbeatMax: () => this.#incarnations.heartbeatMax,
      onHeartbeat: (heartbeat, now) => this.#onHeartbeat(heartbeat, now),
      ...context,
    });
    this.#startupContact = new StartupContact(peers, this.#gossip);
    this.#incarnations = new Incarnations({
      heartbeat: () => this.#gossip.heartbeat,
      isRebuilt: () => replicaState.rebuildingCount() === 0 && this.#epochs.recovery.isSaved,
      onRollback: (now) => this.#onRollbackDetected(now),
      ...context,
    });
    const isRollbackChecked = (): boolean =>
      this.#incarnations.isCheckedByMajority(votersOf(this.#ring.state));
    this.#epochs = new Epochs({
      isRollbackChecked,
      onSaving: (state) => this.#consistentKeys.executions.onSavingRing(state),
      onDecided: (state, now) => this.#installRing(state, now),
      ...context,
    });
    this.#addressUpdater = new AddressUpdater(context, propose);
    this.#rebalancer = new Rebalancer({
      propose,
      bytesPerSecond: options.transferBytesPerSecond,
      handOver: (pair, done) => this.#antiEntropy.handOver(pair, done),
      isReadyToOwn: (partition) =>
        replicaState.isSynced(partition) && this.#tombstoneGc.watermarks.isCurrent(partition),
      hasNoRequests: () => this.isDrained("coordinator") && this.#pubsub.isDrained,
      hasNoHints: () => this.#handoff.hasNoHints,
      replicaState,
      ...backgroundContext,
    });
    this.#discardReporter = new DiscardReporter({
      isRingOutdated: () => this.#epochs.isRingOutdated,
      ...context,
    });
    this.#handoff = new HintedHandoff({
      whenHintsMayBeDeleted: (run) => this.#discardReporter.whenHintsMayBeDeleted(run),
      onHints: (now, from) => replicaState.onHintBatch(now, from),
      onNoHints: (now, from, since) => replicaState.onHintsDelivered(now, from, since),
      ...backgroundContext,
    });
    this.#antiEntropy = new Exchanges({
      replicaState: this.#rebalancer.rebuildView,
      digestsPerPageMax:
        options.quorumTuning?.digestsPerPageMax ?? quorumDefaults.digestsPerPageMax,
      isRebuilding: (node) => (this.#gossip.heartbeatOf(node)?.rebuilding ?? 0) > 0,
      isCatchingUp: () => replicaState.isCatchingUp,
      onRoundMismatch: (now, peer, theirs) => watermarks.reconcile(now, peer, theirs),
      ...backgroundContext,
    });
    this.#tombstoneGc = new TombstoneGc({
      formerOwnerCleanup: this.#rebalancer.formerOwnerCleanup,
      exchanges: this.#antiEntropy,
      handoff: this.#handoff,
      tuning: { ...gcDefaults, ...gcTuning },
      replicaState,
      ...backgroundContext,
    });
    const { watermarks } = this.#tombstoneGc;
    const scheduleFlush = (): void => void this.#effects.push({ kind: "schedule-flush" });
    const runInThread: RunInThread = (job, done) => {
      this.#evaluations.add(++this.#lastTicket, done);
      this.#effects.push({ kind: "evaluate", ticket: this.#lastTicket, job });
    };
    const values = valueEvaluator(options.quorumTuning?.batchWorkBytesMax);
    const redis = redisEvaluator(random, runInThread);
    this.#consistentKeys = new ConsistentKeys({
      probes,
      replicaState,
      isRollbackChecked,
      receiptLimits: {
        receiptsMax: options.quorumTuning?.receiptsMax ?? quorumDefaults.receiptsMax,
        restMs: gcTuning?.restMs ?? gcDefaults.restMs,
        clockLagMs: () => this.#peers.pings.clockSkew.lagMs(),
      },
      isRingOutdated: () => this.#epochs.isRingOutdated,
      executor: options.executor,
      emit: (effect) => void this.#effects.push(effect),
      isWatermarkInstalled: (partition) => watermarks.isInstalled(partition),
      onGcRoundMismatch: (now, peer, partition, round) =>
        watermarks.reconcile(now, peer, { partition, round }),
      scheduleFlush,
      evaluatorOf: (update) => (update?.kind === "redis" ? redis : values),
      onStaleLock: (now, key, lock) => this.#transactions.recover(now, key, lock),
      ...context,
    });
    this.#handovers = new Handovers({
      formerOwnersOf: (now, partition) => this.#consistentKeys.formerOwnersOf(now, partition),
      ...context,
    });
    this.#coordinator = new Coordinator({
      handovers: this.#handovers,
      slowRequests: this.slowRequests,
      checkForward: (command) => this.#checkUnsavedRing(command),
      unsavableRing: () =>
        this.#epochs.isRingOutdated || context.load.hasStalledDisk
          ? this.#epochs.unsavedRing
          : undefined,
      probes,
      peerClocks: this.#peers.pings.peerClocks,
      onForwardedTransaction: (command, answer, caller) => {
        if (!this.#rebalancer.isRetiring) this.#transactions.onForward(command, answer, caller);
        else answer(failed("NOT_READY", `node ${this.#self} is leaving; retry on another node`));
      },
      leader: this.#consistentKeys,
      stateReporter: new StateReporter({
        isReadable: (partition) =>
          context.ring().holds(partition) &&
          replicaState.of(partition) !== "rebuilding" &&
          watermarks.isCurrent(partition),
        whenCommitted: this.#consistentKeys.whenCommitted,
        ...context,
      }),
      scheduleFlush,
      replicaState,
      r,
      w,
      tuning: { ...quorumDefaults, ...options.quorumTuning },
      ...context,
    });
    this.#transactions = new Transactions({
      now: () => this.#loop.now,
      forwarder: this.#coordinator.forwarder,
      executions: this.#consistentKeys.executions,
      reservations: this.#coordinator.reservations,
      evaluateRedis: redisTransactionEvaluator(random, runInThread),
      request: (now, command, answer) => this.#coordinator.request(now, command, answer),
      ...context,
    });
    this.#replicaHandler = new ReplicaHandler({ watermarks, replicaState, ...context });
    this.#pubsub = new PubSub({
      scheduleFlush,
      isRetiring: () => this.isRetiring,
      ...context,
    });
    this.#admin = new Admin({
      now: () => this.#loop.now,
      r,
      w,
      propose,
      force: (lost, done) => this.#epochs.force(lost, done),
      unsavedRing: () => this.#epochs.unsavedRing,
      hasNoHints: () => this.#handoff.hasNoHints,
      pendingHandovers: () => this.#rebalancer.pendingHandovers(),
      voterPosition: () => this.#epochs.position,
      discardedValues: () => this.#discardReporter.reports,
      isAddressChangePending: () => this.#addressUpdater.isPending,
      certificateExpiry,
      monitor: options.monitor,
      scriptCache: options.scriptCache,
      keySampler: options.keySampler,
      leaderOf: (key) => this.leaderOf(key),
      redisUrl: options.redisUrl,
      keepsProtocol: options.keepsProtocol,
      clockSkews: () => this.#peers.pings.clockSkew.fromMedian(),
      health: peers.health,
      hasForgottenVotes: () => !this.#epochs.recovery.isDone,
      expectForcedGeneration: (generation) => this.#epochs.recovery.expectGeneration(generation),
      transfers: () => this.#rebalancer.transfers.report(),
      promises: this.#consistentKeys.promises,
      snapshots: this.#consistentKeys.snapshots,
      transferLimit: this.#rebalancer.transfers,
      tooLargeHints: () => this.#handoff.tooLargeHints(),
      gcReport: () => this.#tombstoneGc.report(),
      scan: (now, command, answer) => this.#coordinator.request(now, command, answer),
      repair: (done, partitions) =>
        this.#antiEntropy.exchangeNow((totals) => done(totals), partitions),
      replicaState,
      ...context,
    });
  }

  get ring(): RingView {
    return this.#ring;
  }

  get peers(): PeerView {
    return this.#peers;
  }

  get health(): HealthView {
    return this.#peers.health;
  }

  /** True once the node knows the state of its replicas and their GC watermarks. That needs one tick. */
  get hasLoadedState(): boolean {
    return this.#replicaState.isLoaded && this.#tombstoneGc.watermarks.isLoaded;
  }

  /** True after a restart, until every reachable peer sees this node as live. */
  get isConnecting(): boolean {
    return !this.#startupContact.isDone;
  }

  readonly ownLocksAmong: Transactions["ownLocksAmong"] = (locks) =>
    this.#transactions.ownLocksAmong(locks);

  get hasRequests(): boolean {
    return this.#coordinator.inFlight > 0 || !this.#transactions.isDrained;
  }

  /** True if the node has no unfinished work in `role`. */
  isDrained(role: DrainRole): boolean {
    if (role === "collector") return this.#tombstoneGc.isDrained;
    if (role === "coordinator") return this.#coordinator.isDrained && this.#transactions.isDrained;
    return this.#replicaHandler.isDrained && this.#consistentKeys.isDrained;
  }

  /** The number of partitions whose consistent keys this node leads. */
  get leaderCount(): number {
    return this.#consistentKeys.leaderCount;
  }

  get snapshots(): Pick<LocalSnapshots, "openCount" | "heldMs"> {
    return this.#consistentKeys.snapshots;
  }

  /** The number of watches that follow this node's change log. */
  get watchCount(): number {
    return this.#coordinator.watches.watchCount;
  }

  /** The subscriptions of Redis connections. The server adds and removes them. */
  get subscriptions(): Subscriptions {
    return this.#pubsub.subscriptions;
  }

  /** Returns the node to which a request for the consistent key would go first. */
  leaderOf(key: Key): NodeId | undefined {
    const ring = this.#ring;
    const home = consistentBucketsOf(ring.state).get(key.bucket)?.home;
    if (home === undefined) return undefined;
    return this.#peers.order(homeOwnersOf(ring, ring.partitionOf(key), home), "lead")[0];
  }

  get pubSubPhase(): PubSubPhase {
    return this.#pubsub.phase;
  }

  /** True once this node is about to leave. Its peers will then ignore it, so it takes no requests. */
  get isRetiring(): boolean {
    return this.#rebalancer.isRetiring;
  }

  get pendingHintCount(): number {
    return this.#handoff.pendingHintCount();
  }

  healthIssues(hasSlowSync: boolean): HealthIssue[] {
    const view = { ring: () => this.#ring, health: this.health, peers: this.#peers };
    const hasPausedTransfers = this.#rebalancer.transfers.isPaused;
    return knownIssues(view, { hasSlowSync, hasPausedTransfers });
  }

  /** How often results have waited for the replica on `node`. */
  backPressureWaits(node: NodeId): number {
    return this.#coordinator.backPressureWaits(node);
  }

  localStatus(): LocalStatus {
    const isLive = (node: NodeId): boolean => this.#peers.isUp(node);
    return buildLocalStatus(this.#ring.state, isLive, this.pendingHintCount);
  }

  /** The largest difference between this node's wall clock and that of a live peer. */
  get clockSkewMs(): Millis {
    return this.#peers.pings.clockSkew.largestMs();
  }

  refillState(partition: Partition): RefillState {
    return this.#replicaState.refillState(partition);
  }

  isRebuilding(partition: Partition): boolean {
    const state = this.refillState(partition);
    return state === "awaiting-source" || state === "synced-with-source";
  }

  /** True while a `modify` has reserved the key, or waits to. */
  isReserved(key: Key): boolean {
    return this.#coordinator.reservations.has(key);
  }

  /** Loads persistent state. Call once, before the first event. */
  start(now: Millis, wallOffsetMs: Millis = 0): readonly Effect[] {
    this.#wallOffsetMs = wallOffsetMs;
    this.#peers.health.setTime(now);
    this.#effects.push({ kind: "ring", state: this.#ring.state });
    this.#peers.onRingChanged();
    this.#startupContact.update(now, this.#ring);
    this.#epochs.start();
    this.#replicaState.start(now);
    this.#incarnations.start();
    this.#consistentKeys.start((later) => this.#markAllLost(later));
    return this.#takeEffects();
  }

  step(event: Event): readonly Effect[] {
    const { now } = event;
    const ringBefore = this.#ring;
    this.#loop.onEvent(now);
    this.#peers.health.setTime(now);
    this.#coordinator.flushIfOverdue(now);
    switch (event.kind) {
      case "message":
        this.#receive(now, event.from, event.message, event.epoch ?? 0);
        break;
      case "stored":
        this.#onStoreOutcome(now, event.ticket, event.outcome);
        break;
      case "evaluated":
        this.#evaluations.take(event.ticket)?.(event.outcome, now);
        break;
      case "request":
        this.#onRequest(now, event.id, event.command, event.caller, event.by);
        break;
      case "request-batch":
        for (const { id, command, caller } of event.requests)
          this.#onRequest(now, id, command, caller);
        break;
      case "pubsub":
        this.#pubsub.call(now, event.call);
        break;
      case "executed":
        this.#consistentKeys.executions.onExecuted(now, event.task, event.result);
        break;
      case "commit-started":
        this.#peers.health.onWriteStarted(commitTicket);
        break;
      case "commit-ended":
        this.#onStoreOutcome(now, commitTicket, event.failure ?? { kind: "durable" });
        break;
      case "flush":
        this.#pubsub.flush(now);
        this.#consistentKeys.onFlush(now);
        this.#coordinator.flush(now);
        break;
      case "tick":
        this.#setWallOffset(event.wallOffsetMs ?? 0);
        this.#loop.onTick(now, event.everyMs);
        this.#peers.health.tick(now, event.cpuMs ?? 0);
        this.#tick(now);
        break;
      case "damage":
        this.#replicaState.markLost(now, event.partition);
        this.#tombstoneGc.onDataLost(now, event.partition);
        this.#renewActor(event.partition);
        break;
      case "addresses":
        this.#addressUpdater.setAddresses(event.addresses);
        break;
      case "drain":
        if (event.role === "collector") this.#tombstoneGc.drain();
        else if (event.role === "coordinator") {
          this.#coordinator.drain();
          this.#peers.probes.drain(now);
        } else {
          this.#consistentKeys.drain();
          this.#coordinator.finishBackgroundRequests(now);
          this.#replicaHandler.drain();
        }
        break;
      case "link":
        this.#pubsub.onLinkChanged(event.peer);
        this.#antiEntropy.markActive();
        this.#peers.onLinkChanged(now, event.peer, event.up);
        if (event.up) this.#tombstoneGc.watermarks.onPeerConnected(event.peer);
        this.#coordinator.forwarder.onLinkChanged(now, event.peer, event.up);
        break;
      default:
        unreachable(event);
    }
    if (this.#ring !== ringBefore) this.#maintenanceAt = now;
    if (this.#ring !== ringBefore || event.kind === "tick") {
      this.#heldMessages.release(now, this.#ring, ({ from, message, epoch }) =>
        this.#receive(now, from, message, epoch),
      );
    }
    this.#peers.health.update();
    this.#transactions.advance();
    this.#consistentKeys.sendRequests(now);
    if (this.#peers.version !== this.#peersVersion) this.#onLivenessChange();
    return this.#takeEffects();
  }

  send(to: NodeId, message: Message): void {
    this.#effects.push({ kind: "send", to, message });
  }

  store(work: StoreWork, callback: StoreCallback): void {
    if (work.kind === "read-batch" || work.kind === "replicate")
      this.#backgroundBudget.onClientRequest();
    if (writingWorkKinds.has(work.kind)) this.#antiEntropy.markActive();
    const ticket = ++this.#lastTicket;
    this.#storeCallbacks.add(ticket, this.#markers.track(work, callback));
    if (timedWorkKinds.has(work.kind)) this.#peers.health.onWriteStarted(ticket);
    const withRules = this.#discardReporter.withDiscardRule(withMergeRules(work, this.#ring.state));
    this.#effects.push({ kind: "store", ticket, work: withRules });
  }

  notice(notice: Notice): void {
    this.#effects.push({ kind: "notice", notice });
  }

  #takeEffects(): readonly Effect[] {
    const effects = this.#effects;
    if (effects.length === 0) return noEffects;
    this.#effects = [];
    return effects;
  }

  #onRequest(now: Millis, id: RequestId, given: Command, caller = unknownCaller, by = ""): void {
    const isPage = given.kind === "scan" || given.kind === "range";
    const command = isPage ? { ...given, original: given } : given;
    const answer = this.slowRequests.track(command, (result: Result): void => {
      this.#effects.push({ kind: "reply", id, result });
    });
    if (command.kind !== "admin" && command.kind !== "changes")
      this.#backgroundBudget.onClientRequest();
    const state = this.#ring.selfState;
    const refusal = this.#checkUnsavedRing(command);
    if (state === undefined || state === "left") {
      answer(failed("NOT_READY", `node ${this.#self} is no longer a member of the cluster`));
    } else if (state === "joining") {
      const message = `node ${this.#self} is waiting to join; run "kvctl commit" on a member`;
      answer(failed("NOT_READY", message));
    } else if (command.kind === "admin") this.#admin.request(command, by, answer);
    else if (this.#rebalancer.isRetiring) {
      const problem = `node ${this.#self} has handed over its data and is leaving`;
      answer(failed("NOT_READY", `${problem}; retry on another node`));
    } else if (refusal !== undefined) answer(refusal);
    else if (command.kind === "atomic") this.#transactions.request(now, command, answer, caller);
    else this.#coordinator.request(now, command, answer, caller);
  }

  #receive(now: Millis, from: NodeId, message: Message, epoch: number): void {
    if (epoch > this.#ring.state.epoch) this.#discardReporter.onLaterEpoch(now);
    const isEpoch = message.kind === "ring" || message.kind === "ring-ask";
    if (!this.#ring.isMember(from) && !isEpoch) {
      const isAhead = epoch > this.#ring.state.epoch;
      if (!isAhead || !this.#heldMessages.add({ at: now, from, epoch, message }))
        this.notice({ kind: "refused", what: message.kind, why: `node ${from} is not a member` });
      // Send the ring. A removed sender learns of its removal, and a new one answers with its ring.
      this.#epochs.onPeerEpoch(now, from, 0);
      return;
    }
    // A peer that has not saved this node's join answers every message with its ring, and serves none.
    const isRefusal =
      message.kind === "ring" && !message.state.members.some(({ id }) => id === this.#self);
    if (from !== this.#self && !isRefusal) this.#peers.onMessage(now, from, message);
    switch (message.kind) {
      case "read":
      case "read-batch":
      case "list":
      case "range":
      case "committed-deletes":
      case "committed-expiries":
        this.#replicaHandler.receive(now, from, message, epoch);
        return;
      case "write":
        if (message.relay.length > 0 && !message.repair)
          this.#coordinator.receive(now, from, message);
        else this.#replicaHandler.receive(now, from, message);
        this.#tombstoneGc.onPeerWrite(now, from, message);
        return;
      case "write-batch":
        this.#replicaHandler.receive(now, from, message);
        for (const write of message.writes) this.#tombstoneGc.onPeerWrite(now, from, write);
        return;
      case "read-reply":
      case "write-reply":
      case "list-reply":
      case "range-reply":
        this.#onReplicaReplies(now, from, [message], epoch);
        return;
      case "read-batch-reply":
        this.#onReplicaReplies(now, from, message.replies, epoch);
        return;
      case "write-batch-reply":
        this.#onReplicaReplies(now, from, message.stored.map(storedReply), epoch);
        return;
      case "forward-reply":
      case "forward":
      case "caller-closed":
      case "key-contended":
        this.#coordinator.receive(now, from, message);
        return;
      case "probe":
      case "probe-reply":
        if (message.kind === "probe") this.#peers.pings.peerClocks.onProbe(now, from, message);
        this.#peers.probes.receive(now, from, message);
        return;
      case "handover-ask":
      case "handover":
        this.#handovers.receive(now, from, message);
        return;
      case "ballot-requests":
      case "ballot-replies":
        if (message.kind === "ballot-replies" && message.epoch > this.#ring.state.epoch)
          this.#epochs.onPeerEpoch(now, from, message.epoch);
        this.#consistentKeys.receive(now, from, message);
        return;
      default:
        this.#dispatch(now, from, message);
    }
  }

  #onReplicaReplies(
    now: Millis,
    from: NodeId,
    replies: readonly ReplicaMessage[],
    epoch: number,
  ): void {
    if (!this.#coordinator.receiveReplies(now, from, replies, epoch))
      this.#epochs.onPeerEpoch(now, from, epoch);
  }

  #dispatch(
    now: Millis,
    from: NodeId,
    message: Exclude<Message, ReplicaMessage | ReadBatchMessage | WriteBatchMessage | OwnerMessage>,
  ): void {
    // The server layer handles context signing keys, so the core ignores this message.
    if (message.kind === "context-keys") return;
    if (message.kind === "lives-ask" || message.kind === "lives") {
      this.#incarnations.receive(now, from, message);
    } else if (message.kind === "gossip" || message.kind === "gossip-reply")
      this.#gossip.receive(now, from, message);
    else if (isInGroup(message, "gossip")) this.#peers.pings.receive(now, from, message);
    else if (isInGroup(message, "hint")) this.#handoff.receive(now, from, message);
    else if (isInGroup(message, "tree")) this.#antiEntropy.receive(now, from, message);
    else if (isInGroup(message, "epoch")) this.#epochs.receive(now, from, message);
    else if (isInGroup(message, "transfer")) this.#rebalancer.receive(now, from, message);
    else if (isInGroup(message, "gc")) this.#tombstoneGc.receive(now, from, message);
    else if (isInGroup(message, "admin")) this.#admin.receive(from, message);
    else if (isInGroup(message, "pubsub")) this.#pubsub.receive(now, from, message);
    else if (isInGroup(message, "marker")) this.#markers.receive(now, from, message);
    else if (isInGroup(message, "client")) {
      this.notice({ kind: "refused", what: message.kind, why: "client message from a peer" });
    } else unreachable(message);
  }

  /** Runs a store operation's callback. Ignores outcomes from before a restart. */
  #onStoreOutcome(now: Millis, ticket: Ticket, outcome: StoreOutcome): void {
    const isLast = outcome.kind !== "write-results" || outcome.isLast;
    const callback = isLast ? this.#storeCallbacks.take(ticket) : this.#storeCallbacks.get(ticket);
    if (isLast) this.#peers.health.delays.onStoreOutcome(now, ticket, outcome);
    this.#peers.health.onStoreOutcome(outcome);
    if (outcome.kind === "replicated" || outcome.kind === "partly-merged")
      for (const key of outcome.newlyTooLarge ?? [])
        this.notice({ kind: "unmerged-key", ...nameOfKey(key) });
    callback?.(outcome, now);
  }

  #setWallOffset(offsetMs: Millis): void {
    const byMs = Math.round(offsetMs - this.#wallOffsetMs);
    this.#wallOffsetMs = offsetMs;
    if (Math.abs(byMs) >= loggedClockStepMsMin) this.notice({ kind: "clock-stepped", byMs });
  }

  #tick(now: Millis): void {
    this.slowRequests.tick(now);
    const localCallCount = this.#executor?.localCallCount ?? 0;
    if (localCallCount !== this.#localCallCount) this.#backgroundBudget.onClientRequest();
    this.#localCallCount = localCallCount;
    this.#backgroundBudget.tick(now);
    // While the node serves clients, most ticks skip maintenance, to save CPU time.
    if (now >= this.#maintenanceAt || !this.#backgroundBudget.isServing(now))
      this.#tickMaintenance(now);
    this.#rebalancer.tick(now);
    this.#handoff.tick(now);
    this.#antiEntropy.tick(now);
    this.#coordinator.tick(now);
    this.#transactions.tick(now);
    this.#peers.probes.tick(now);
    this.#handovers.tick(now);
    this.#consistentKeys.tick(now);
    this.#pubsub.tick(now);
  }

  /** Runs the timers that neither time out a read or write nor pace the copying of data. */
  #tickMaintenance(now: Millis): void {
    this.#maintenanceAt = now + maintenanceIntervalMs;
    this.#peers.liveness.tick(now);
    this.#peers.pings.tick(now);
    this.#gossip.tick(now);
    this.#startupContact.update(now, this.#ring);
    this.#incarnations.tick(now);
    this.#epochs.tick(now);
    this.#addressUpdater.tick(now);
    this.#replicaState.tick(now);
    this.#publishLocalRebuildStatus();
    this.#tombstoneGc.tick(now);
    this.#discardReporter.tick(now);
    this.#admin.tick(now);
  }

  /** Tells peers and clients at once that a node's status changed, so they can reroute requests. */
  #onLivenessChange(): void {
    this.#peersVersion = this.#peers.version;
    this.#antiEntropy.markActive();
    this.#gossip.gossipNow();
    this.#publishDownNodes();
  }

  #checkUnsavedRing(command: Command): Failed | undefined {
    const unsaved = this.#epochs.unsavedRing;
    return unsaved && checkUnsavedRing(command, this.#ring, unsaved, this.#peers.health);
  }

  #publishDownNodes(): void {
    // A client counts the listed owners to find the nodes that reach a majority.
    const removed = removedOwnersOf(this.#ring.state).map(({ id }) => id);
    const nodes = [...this.#peers.liveness.suspects(), ...removed];
    this.#effects.push({ kind: "down", nodes, rebuilding: this.#peers.avoidedNodes() });
  }

  #publishLocalRebuildStatus(): void {
    if (!this.#updateRebuildCount(this.#self, this.#replicaState.rebuildingCount())) return;
    this.#onLivenessChange();
    this.#gossip.notifyOwners();
  }

  /** Records how many partitions `node` is rebuilding. Returns true if its routing rank changed. */
  #updateRebuildCount(node: NodeId, count: number): boolean {
    return this.#peers.updateRebuilding(node, count, () => this.#ring.countHeldBy(node));
  }

  /**
   * Handles a data directory that was replaced by an older copy. Both data and Paxos votes may be
   * missing, so the node recovers them from its peers.
   */
  #onRollbackDetected(now: Millis): void {
    this.#markAllLost(now);
    this.#epochs.startVoteRecovery();
  }

  #markAllLost(now: Millis): void {
    for (const partition of this.#ring.heldPartitions()) {
      this.#replicaState.markLost(now, partition);
      this.#renewActor(partition);
    }
  }

  #onHeartbeat(heartbeat: Heartbeat, now: Millis): void {
    this.#incarnations.onHeartbeat(heartbeat);
    const { node, rebuilding } = heartbeat;
    if (this.#updateRebuildCount(node, rebuilding)) this.#publishDownNodes();
    this.#epochs.onPeerEpoch(now, heartbeat.node, heartbeat.epoch);
  }

  #installRing(state: RingState, now: Millis): void {
    const previous = this.#ring;
    const before = new Set(previous.heldPartitions());
    this.#ring = new Ring(state, this.#self);
    this.#peers.onRingChanged();
    for (const partition of this.#ring.heldPartitions()) {
      if (!before.has(partition)) this.#renewActor(partition);
    }
    this.#effects.push({ kind: "ring", state });
    if ([previous.state, state].some((ring) => removedOwnersOf(ring).length > 0))
      this.#publishDownNodes();
    this.notice({ kind: "epoch", epoch: state.epoch });
    this.#discardReporter.onRingChanged(now, previous);
    this.#replicaState.ringChanged(now);
    // A new owner syncs only with peers whose heartbeat has this epoch.
    this.#gossip.gossipNow();
    this.#coordinator.deliverDeferred(now);
    this.#consistentKeys.onRingChanged(now, previous);
  }

  /** Assigns a new version vector actor ID. Required after gaining or losing a partition's data. */
  #renewActor(partition: Partition): void {
    this.store({ kind: "renew-actor", partition }, () => {});
  }
}
