/**
 * Wires together a node's core, store, connections and driver. Shutdown redirects clients, drains
 * requests in flight, and closes the store with all acknowledged writes on disk.
 */

import { randomBytes } from "node:crypto";
import { rethrowLoadFailure } from "../../native-free-engine/base/lazy-package.ts";
import {
  clearTimeout,
  performance,
  queueMicrotask,
  setImmediate,
  setTimeout,
  sleep,
} from "../../native-free-engine/base/real-timers.ts";
import { readFreeBytes } from "../../native-free-engine/env/free-space.ts";
import type { Engine } from "../../native-free-engine/index.ts";
import { removeLockSocketAtExit } from "../../native-free-engine/online-repair.ts";
import type { Client, ConnectOptions } from "../client/api.ts";
import type { DrainRole } from "../core/events.ts";
import { Node } from "../core/node.ts";
import { quorumDefaults } from "../core/requests/pending-request.ts";
import { gcDefaults } from "../core/tombstone-gc/collector.ts";
import { ClusterError, isError, messageOf } from "../errors.ts";
import { Executor } from "../executor/executor.ts";
import { findDatabaseDirectory } from "../files/volumes.ts";
import type { NodeId, Partition } from "../model/base/ids.ts";
import { protocolVersionMax } from "../model/base/protocol-version.ts";
import { seededRandom } from "../model/base/random.ts";
import { isSoleMember, type Member, type RingState } from "../model/ring/ring-state.ts";
import type { Healer } from "../store/healing/healer.ts";
import { decodeHello, encodeHello, isJoiningHello } from "../transport/handshake.ts";
import { KeepAlive } from "../transport/keep-alive.ts";
import { OutboxFlusher } from "../transport/outbox.ts";
import type { AdmittedConnection, Dial } from "../transport/sockets.ts";
import type { RunningNode } from "./api.ts";
import type { Authenticator } from "./auth/authenticator.ts";
import type { ContextKeys } from "./auth/context-keys.ts";
import { checkRevocation } from "./auth/member-certificates.ts";
import { type NodeClock, newActor, processCpuMs, repeat } from "./clock.ts";
import { extractTuning, type Settings } from "./config/config.ts";
import { clientLimits } from "./connections/client-connection.ts";
import { Clients } from "./connections/clients.ts";
import { Peers } from "./connections/peers.ts";
import { DeferredStart } from "./deferred-start.ts";
import { Driver } from "./driver.ts";
import { InProcessCalls } from "./in-process-calls.ts";
import type { Admission, IncomingConnection, MainListener } from "./listener/listener.ts";
import type { Listeners } from "./listener/listeners.ts";
import { JobAudit } from "./logging/job-audit.ts";
import type { Log } from "./logging/log.ts";
import type { RecentEvents } from "./logging/recent-events.ts";
import type { BootstrapBarrier } from "./membership/bootstrap-barrier.ts";
import { bootstrapRefusal } from "./membership/bootstrap-poll.ts";
import { CertificateRecorder } from "./membership/certificate-recorder.ts";
import {
  type ForeignClusterPeer,
  isNewSingleNodeCluster,
  markDuplicateCluster,
} from "./membership/duplicate-cluster.ts";
import { createContextKeys } from "./membership/identity.ts";
import { JoinHandler } from "./membership/join-handler.ts";
import { MembershipStatus } from "./membership/membership-status.ts";
import { PeerDiscovery } from "./membership/peer-discovery.ts";
import { alreadyRunningError } from "./membership/restart-checks.ts";
import type { Membership } from "./membership/startup.ts";
import { ActivityMonitor } from "./metrics/activity-monitor.ts";
import { NodeCounters } from "./metrics/counters.ts";
import { countStuckLocks, readLocalCounts } from "./metrics/data-metrics.ts";
import type { NodePhase } from "./metrics/health.ts";
import { HealthMonitor } from "./metrics/health-monitor.ts";
import type { NodeMonitor } from "./metrics/node-monitor.ts";
import type { ScriptCache } from "./redis/script-cache.ts";
import type { ScriptThreads } from "./redis/script-threads.ts";
import { runLocalCommand } from "./requests/local-commands.ts";
import type { RequestService } from "./requests/request-service.ts";
import { createCheckpointer } from "./storage/checkpoint.ts";
import { defaultCheckpointsDirectory } from "./storage/checkpoint-files.ts";
import { createDiscardedExporter } from "./storage/discarded-export.ts";
import { DiskMonitor } from "./storage/disk-monitor.ts";
import { reclaimAtClose } from "./storage/reclaim-at-close.ts";

export interface NodeServerDeps {
  readonly engine: Engine;
  /** Runs the store. */
  readonly healer: Healer;
  /** Undefined for a node of `open` without a TCP port. */
  readonly listener: MainListener | undefined;
  /** All listeners, including `listener`. */
  readonly listeners: Listeners;
  readonly redisUrl: string | undefined;
  readonly scripts: ScriptThreads;
  readonly scriptCache: ScriptCache;
  readonly requests: RequestService;
  readonly monitor: NodeMonitor;
  readonly auth: Authenticator;
  /** Opens the connections to other members. Default: WebSockets over TCP. */
  readonly dialPeer: Dial | undefined;
  readonly membership: Membership;
  readonly initialMembers: readonly string[];
  readonly barrier: BootstrapBarrier;
  readonly settings: Settings;
  readonly log: Log;
  readonly events: RecentEvents;
  readonly clock: NodeClock;
  readonly isInMemory: boolean;
  /** False for a database that `open` has started without `listen`. */
  readonly hasPort: boolean;
  /** The node's writes stay in memory, so it collects no garbage. */
  readonly isReadOnly: boolean;
  /** True for the node of `open` on a writable directory. */
  readonly reclaimsAtClose: boolean;
  /** The node never upgrades the cluster protocol, so the previous release can still open its directory. */
  readonly keepsProtocol: boolean;
}

/** How long shutdown waits for requests in flight. */
const drainMsMax = 5_000;
/** How long shutdown then waits for the reads and writes that it accepted as a replica. */
const replicaDrainMsMax = 1_000;
const drainPollIntervalMs = 5;

/** How long an unresponsive peer may delay startup. */
const peerContactMsMax = 2_000;
/** How long a sole member's protocol upgrade may delay startup. On a full disk, the upgrade fails. */
const protocolUpgradeMsMax = 5_000;

export class NodeServer implements RunningNode {
  readonly address: string;
  readonly id: NodeId;
  readonly clusterId: string;
  /** Resolves with the fatal error after the node has shut itself down. */
  readonly died: Promise<ClusterError>;
  readonly executor: Executor;
  readonly inProcessCalls: InProcessCalls;
  readonly #deps: NodeServerDeps;
  readonly #keepAlive = new KeepAlive();
  readonly #diskMonitor: DiskMonitor;
  readonly #activity: ActivityMonitor;
  readonly #health: HealthMonitor;
  readonly #peers: Peers;
  readonly #discovery: PeerDiscovery;
  readonly #clients: Clients;
  readonly #core: Node;
  readonly #driver: Driver;
  readonly #contextKeys: ContextKeys;
  readonly #membershipStatus: MembershipStatus;
  readonly #died = Promise.withResolvers<ClusterError>();
  /** Undefined if the core starts with the node. */
  #deferredStart: DeferredStart | undefined;
  #ring: RingState;
  #failure: "log-failed" | "core-failed" | undefined;
  #closePromise: Promise<void> | undefined;

  static async start(deps: NodeServerDeps): Promise<NodeServer> {
    const { engine, membership, log, settings } = deps;
    const { vectorEntriesMax } = settings;
    const checkpoints = (): string =>
      settings.checkpoints ?? defaultCheckpointsDirectory(settings.data);
    // The store writes and scans from its start, so it can report a failure before the server exists.
    let isCreated = false;
    let earlyFailure: ClusterError | undefined;
    const earlyDamage = new Set<Partition>();
    const onDamage = (partition: Partition): void => {
      if (isCreated) server.#onDamage(partition);
      else earlyDamage.add(partition);
    };
    await deps.healer.open({
      engine,
      newActor,
      partitions: membership.ring.owners.length,
      ...(vectorEntriesMax === undefined ? {} : { vectorEntriesMax }),
      ...(deps.isInMemory
        ? { clock: { now: deps.clock.wall, elapsed: () => performance.now() } }
        : {
            checkpoint: createCheckpointer(engine, checkpoints(), membership.identity.id),
            saveDiscarded: createDiscardedExporter(checkpoints(), membership.identity.id),
          }),
      // A server keeps every header, because the stateless cursors of Redis's SCAN are tokens.
      mayOmitHeaders: !deps.hasPort && settings.redis === undefined,
      scrub: settings,
      onDataRemoved: onDamage,
      refillState: (partition) => server.#core.refillState(partition),
      onFatal: (error) => {
        if (isCreated) server.#onEngineFailed(error);
        else earlyFailure = logFailedError(error);
      },
      onDamage: (partition, error) => {
        log.error("node.damage", { partition, why: messageOf(error) });
        if (partition !== undefined) onDamage(partition);
      },
    });
    const { restMs } = { ...gcDefaults, ...extractTuning("cleanup", gcDefaults, settings.tuning) };
    const executor = await Executor.open({
      self: membership.identity.id,
      ring: membership.ring,
      store: deps.healer,
      clock: deps.clock,
      random: seededRandom(randomBytes(4).readUInt32LE()),
      receiptLimits: { receiptsMax: quorumDefaults.receiptsMax, restMs },
      evaluate: (job) => deps.scripts.evaluate(job),
      yieldTurn: () => new Promise((resolve) => setImmediate(resolve)),
      isReserved: (key): boolean => server.#core.isReserved(key),
    });
    if (earlyFailure !== undefined) {
      await deps.healer.close().catch(() => undefined);
      throw earlyFailure;
    }
    const server: NodeServer = new NodeServer(deps, executor);
    isCreated = true;
    server.#serve();
    for (const partition of earlyDamage) server.#onDamage(partition);
    try {
      await deps.barrier.wait({
        peers: () => server.#ring.members.filter(({ id }) => id !== server.id),
        isConnecting: () => server.#core.isConnecting,
        died: server.died,
      });
    } catch (error) {
      await server.close().catch(() => undefined);
      throw error;
    }
    return server;
  }

  private constructor(deps: NodeServerDeps, executor: Executor) {
    const { engine, membership, settings, log, clock, auth, requests } = deps;
    const { identity, ring } = membership;
    const majority = Math.floor(ring.n / 2) + 1;
    this.address = identity.address;
    this.id = identity.id;
    this.clusterId = identity.clusterId;
    this.died = this.#died.promise;
    this.executor = executor;
    this.#ring = ring;
    this.#deps = deps;
    this.#diskMonitor = new DiskMonitor({
      engine,
      directory: settings.data,
      log,
      onSpaceAvailable: () => membership.retryIdentitySave?.(),
      onFatal: (error) => this.#onEngineFailed(error),
    });
    const hasPort = deps.listener !== undefined || deps.redisUrl !== undefined;
    // With one connection and no peers, no later event of the turn can add to a batch.
    const flusher = new OutboxFlusher(() => !hasPort && this.#clients.connectionCount === 1);
    const shared = { ring, flusher, keepAlive: this.#keepAlive, log, auth };
    const now = clock.wall;
    this.#contextKeys = createContextKeys(identity, engine, log, (keys) =>
      this.#peers.broadcast({ kind: "context-keys", keys }),
    );
    this.#membershipStatus = new MembershipStatus(ring, {
      self: this.id,
      auth,
      now: () => clock.now(),
      onJoinAborted: () => this.#abort(joinAbortedError(this.id)),
      onLeft: () => log.warn("node.left", { id: this.id }),
      onRing: (from, state) => this.#driver.onMessage(from, { kind: "ring", state }),
    });
    const counters = new NodeCounters();
    const contextKeys = this.#contextKeys;
    const jobAudit = new JobAudit(log);
    const joinHandler = new JoinHandler({
      ringReport: () => ({
        ring: this.#ring,
        node: identity,
        peers: this.#peers.connectedAddresses(),
      }),
      initialMembers: deps.initialMembers,
      contextKeys: () => contextKeys.keys,
      now,
      request: (command, answer) => requests.submit(command, "a node", answer),
    });
    const localNode = {
      id: this.id,
      engine,
      counters,
      flusher: shared.flusher,
      syncs: deps.monitor.syncs,
      contextKeys,
      jobAudit,
      joinHandler,
      log,
    };
    const stats = deps.monitor.nativeStats;
    this.#clients = new Clients({ ...shared, requests, limits: clientLimits, stats });
    requests.attach({
      id: this.id,
      contextKeys,
      leaderOf: (key) => this.#core.leaderOf(key),
      pubsub: {
        subscriptions: () => this.#core.subscriptions,
        phase: () => this.#core.pubSubPhase,
        now: () => clock.now(),
        call: (call) => this.#driver.onPubSubCall(call),
      },
      isReady: () => deps.barrier.isOpen,
      ring: () => this.#ring,
      submit: (id, command, by, caller) =>
        this.#whenCoreIsReady(() => this.#driver.onRequest(id, command, by, caller)),
      submitBatch: (batch) => this.#whenCoreIsReady(() => this.#driver.onRequestBatch(batch)),
      executor,
      handleLocally: (command, by, answer) => runLocalCommand(localNode, command, by, answer),
    });
    this.#peers = new Peers({
      ...shared,
      self: identity.id,
      address: identity.address,
      started: identity.started,
      dial: deps.dialPeer,
      now,
      deliver: (from, message, epoch) => this.#driver.onMessage(from, message, epoch),
      onRefusedAsUnknown: (_, address) => void this.#membershipStatus.fetchRing(address),
      onForeignClusterPeer: (peer) => void this.#stopIfDuplicateCluster(peer),
      onLinkChanged: (peer, up) => {
        this.#driver.onLinkChanged(peer, up);
        if (up) deps.barrier.onConnected(peer);
        const { keys } = this.#contextKeys;
        if (up) this.#peers.send(peer, { kind: "context-keys", keys });
      },
      onAddressesChanged: () => this.#driver.onAddresses(this.#peers.confirmedAddresses()),
      onContextKeys: (keys) => this.#contextKeys.merge(keys),
    });
    this.#discovery = new PeerDiscovery({
      identity,
      seeds: settings.join,
      auth,
      dial: deps.dialPeer,
      log,
      peers: this.#peers,
      ring: () => this.#ring,
      onNewerRing: (state) => this.#driver.onMessage(this.id, { kind: "ring", state }),
      onDuplicate: (address) => this.#abort(alreadyRunningError(settings, identity, address)),
    });
    const { r = majority, w = majority } = settings;
    const { id: self, started } = identity;
    const random = seededRandom(randomBytes(4).readUInt32LE());
    const gcTuning = extractTuning("cleanup", gcDefaults, settings.tuning);
    const certificateExpiry = () => auth.files.certificateExpiry;
    this.#activity = new ActivityMonitor({
      self,
      clock,
      events: deps.events,
      keySampler: requests.keySampler,
      requestTotals: () => deps.monitor.requestTotals(),
      hasSlowSync: () => deps.monitor.syncs.isSlow,
      backlog: () => ({ hints: this.#core.pendingHintCount, transfers: this.#ring.moves.length }),
      readDiskFreeBytes: () => readFreeBytes(settings.data),
    });
    const core = new Node({
      self,
      started,
      ring,
      random,
      r,
      w,
      executor,
      gcTuning: deps.isReadOnly ? { ...gcTuning, attemptsMax: 0 } : gcTuning,
      transferBytesPerSecond: settings.transferBytesPerSecond,
      slowRequestMs: settings.slowRequestMs,
      slowRequestKeys: settings.slowRequestKeys,
      certificateExpiry,
      monitor: this.#activity,
      keySampler: requests.keySampler,
      scriptCache: deps.scriptCache,
      redisUrl: deps.redisUrl,
      keepsProtocol: deps.keepsProtocol,
      wallTime: deps.isInMemory ? clock.wall : undefined,
    });
    this.#core = core;
    const reads = () => deps.healer.reads;
    this.inProcessCalls = new InProcessCalls({ executor, reads, requests, stats, counters, core });
    this.#driver = new Driver({
      self,
      core,
      counters,
      clock,
      cpuMs: processCpuMs,
      repeat,
      log,
      store: deps.healer,
      executor,
      evaluate: (job) => deps.scripts.evaluate(job),
      send: (to, message) => this.#peers.send(to, message),
      beforeFlush: (action) => shared.flusher.beforeFlush(action),
      reply: (id, result) => requests.reply(id, result),
      ringChanged: (state) => this.#onRingChanged(state),
      downChanged: (nodes) => this.#clients.setDown(nodes),
      onFailure: (error, during) => this.#onCoreFailed(error, during),
    });
    this.#health = new HealthMonitor({
      core,
      log,
      syncs: deps.monitor.syncs,
      sendQueueOf: (node) => this.#peers.sendQueueOf(node),
    });
    deps.monitor.attach({
      health: this.#health,
      phase: () => this.#phase(),
      countStuckLocks: () => countStuckLocks(core, deps.healer),
      countKeys: () => readLocalCounts(core, deps.healer, clock.wall()),
      snapshot: () => ({
        ...core.localStatus(),
        ...deps.healer.statistics(),
        clockSkewMs: core.clockSkewMs,
        nativeConnections: this.#clients.connectionCount,
        hintsDelivered: counters.hintsDelivered,
        readRepairs: counters.notices.get("read-repair") ?? 0,
        listingPages: counters.listingPages,
        partitionsLed: core.leaderCount,
        leaderChanges: counters.notices.get("elected") ?? 0,
        conditionsRefused: counters.notices.get("condition-refused") ?? 0,
        writesResolved: counters.writesResolved,
        transactionsRecovered: counters.notices.get("transaction-recovered") ?? 0,
        snapshotsOpen: core.snapshots.openCount,
        snapshotHoldSeconds: core.snapshots.heldMs / 1_000,
        watches: core.watchCount,
        watchGaps: counters.notices.get("watch-gap") ?? 0,
      }),
    });
  }

  get consoleUrl(): string {
    return `${this.#deps.auth.nodeTls === undefined ? "http" : "https"}://${this.address}/console/`;
  }

  get redisUrl(): string | undefined {
    return this.#deps.redisUrl;
  }

  get state(): Member["state"] {
    return this.#membershipStatus.state;
  }

  get joined(): Promise<void> {
    return this.#membershipStatus.joined;
  }

  /** Resolves when the node has left the cluster or was removed. */
  get left(): Promise<void> {
    return this.#membershipStatus.left;
  }

  // The options determine the key and value types. The overloads of `RunningNode` declare them.
  async client<C = Client>(options?: ConnectOptions): Promise<NoInfer<C>> {
    const { connect } = await import("../client/client.ts").catch(rethrowLoadFailure);
    const tls = this.#deps.auth.tls();
    return connect(this.address, { ...(tls && { tls: { ca: tls.ca } }), ...options }) as Promise<C>;
  }

  admitLocalClient(): AdmittedConnection {
    return this.#clients.admitLocal();
  }

  reload(): void {
    this.#deps.auth.files.reloadChanged();
  }

  close(): Promise<void> {
    this.#closePromise ??= this.#shutDown();
    return this.#closePromise;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Removes the sockets in the directory, on which `fs.cp` fails. Call only as the process exits. The
   * lock's socket stays during a flush or a compaction, whose thread can still write.
   */
  removeSocketsAtExit(): void {
    const { listeners, engine, settings } = this.#deps;
    try {
      listeners.drain();
      if (engine.stats().backgroundJobs === 0)
        removeLockSocketAtExit(findDatabaseDirectory(settings.data));
    } catch {
      // The next holder removes them.
    }
  }

  /** Waits for a sole member to switch to the newest protocol, so that its first call can use every feature. */
  async waitForProtocolUpgrade(): Promise<void> {
    if (this.#deps.keepsProtocol || !isSoleMember(this.#ring, this.id)) return;
    const timeout = Promise.withResolvers<void>();
    const timer = setTimeout(timeout.resolve, protocolUpgradeMsMax);
    await Promise.race([this.#membershipStatus.upgraded, timeout.promise]);
    clearTimeout(timer);
  }

  /** Waits briefly for peers to see this node, so that /readyz succeeds once startup has ended. */
  async waitForPeerContact(): Promise<void> {
    const deadline = performance.now() + peerContactMsMax;
    while (this.#phase() === "connecting" && performance.now() < deadline) await sleep(5);
  }

  #phase(): NodePhase {
    if (this.#failure !== undefined) return this.#failure;
    if (this.#closePromise !== undefined) return "stopping";
    if (!this.#deps.barrier.isOpen) return "starting";
    return this.#deferredStart === undefined && this.#core.isConnecting ? "connecting" : this.state;
  }

  #serve(): void {
    const { listener, log, auth } = this.#deps;
    if (this.#mayDeferCore())
      this.#deferredStart = new DeferredStart({
        start: () => this.#startCore(),
        hasLoadedState: () => this.#core.hasLoadedState,
      });
    else this.#startCore();
    this.#discovery.start(this.#deps.membership.reports ?? []);
    listener?.setAdmit((incoming) => this.#admit(incoming));
    const certificateRecorder = new CertificateRecorder({
      self: this.id,
      log,
      request: (command, reply) => this.#deps.requests.submit(command, "a node", reply),
    });
    const sampleTokenPrefixes = (): void => {
      const tokens = auth.files.current.tokens?.all ?? [];
      this.#deps.requests.keySampler.setPrefixes(tokens.flatMap(({ scopes }) => scopes ?? []));
    };
    sampleTokenPrefixes();
    auth.files.onChecked((changed) => {
      if (changed.has("tokens")) sampleTokenPrefixes();
      certificateRecorder.update(this.#ring, auth.nodeCertificate);
      if (changed.has("authority") || changed.has("secrets")) this.#peers.revalidate();
      this.#clients.revalidate(changed.has("authority") ? "ca-changed" : undefined);
    });
    log.info("node.serving", { id: this.id, address: this.address, clusterId: this.clusterId });
  }

  /** Without a port or a peer, only requests and damage give the core events. It also upgrades the protocol. */
  #mayDeferCore(): boolean {
    const { listener, redisUrl, keepsProtocol } = this.#deps;
    const hasPort = listener !== undefined || redisUrl !== undefined;
    const upgradesProtocol = !keepsProtocol && this.#ring.protocol < protocolVersionMax;
    return !hasPort && !upgradesProtocol && isSoleMember(this.#ring, this.id);
  }

  #startCore(): void {
    this.#driver.start();
    this.#activity.start();
    this.#health.start();
    this.#driver.onAddresses(this.#peers.confirmedAddresses());
  }

  #whenCoreIsReady(submit: () => void): void {
    if (this.#deferredStart === undefined) submit();
    else this.#deferredStart.whenReady(submit);
  }

  #onDamage(partition: Partition): void {
    void this.#deferredStart?.start();
    this.#driver.onDamage(partition);
  }

  /** Stops this node if it has just created a cluster but another cluster lists it as a member. */
  async #stopIfDuplicateCluster(peer: ForeignClusterPeer): Promise<void> {
    const { membership, engine, log, clock } = this.#deps;
    const { identity, isFounder = false } = membership;
    const ageMs = clock.wall() - identity.started;
    if (
      this.#closePromise !== undefined ||
      !isNewSingleNodeCluster(this.#ring, { isFounder, ageMs })
    )
      return;
    this.#abort(await markDuplicateCluster(peer, engine, log));
  }

  #onEngineFailed(error: unknown): void {
    if (this.#failure !== undefined) return;
    this.#failure = "log-failed";
    this.#deps.log.error("node.died", { why: messageOf(error) });
    this.#abort(logFailedError(error));
  }

  #onCoreFailed(error: unknown, during: string): void {
    const { log, requests } = this.#deps;
    const why = `the node stopped after an internal error: ${messageOf(error)}`;
    log.error("core.failed", { during, what: (isError(error) && error.stack) || messageOf(error) });
    if (this.#failure === undefined) log.error("node.died", { why });
    this.#failure ??= "core-failed";
    // The driver's caller may still be starting the node or reading a frame.
    queueMicrotask(() => {
      this.#abort(new ClusterError("INTERNAL", why, { cause: error, applied: "no" }));
      // The core sends no more replies, so clients and peers must not wait for the drain.
      requests.close();
      this.#peers.close();
    });
  }

  /** Closes the node after a fatal error, then resolves `died`. */
  #abort(error: ClusterError): void {
    const done = (): void => this.#died.resolve(error);
    void this.close().then(done, done);
  }

  #admit(incoming: IncomingConnection): Admission {
    if (incoming.protocol === "client") {
      return this.#deps.barrier.isOpen ? this.#clients.admit(incoming) : bootstrapRefusal;
    }
    const hello = decodeHello(incoming.headers);
    if (hello === undefined || !isJoiningHello(hello)) return this.#peers.admit(incoming);
    const result = this.#deps.auth.authenticatePeer(incoming, encodeHello(hello));
    if (result.kind === "refused") return result;
    const { certificate } = result;
    const revocation = () => certificate && checkRevocation(this.#ring, certificate)?.message;
    return this.#clients.admitJoiningNode(incoming, result.headers, revocation);
  }

  #onRingChanged(state: RingState): void {
    this.#deps.events.recordRingChange(this.#ring, state);
    this.#ring = state;
    this.#membershipStatus.setRing(state);
    this.#peers.setRing(state);
    this.#clients.setRing(state);
  }

  /** Stops accepting work in `role`, and waits until `deadline` for the work in flight. */
  async #drainCore(role: DrainRole, deadline: number): Promise<void> {
    if (this.#deferredStart?.isCancelled) return;
    if (this.#deferredStart !== undefined) await this.#deferredStart.start();
    this.#driver.drain(role);
    while (
      this.#failure === undefined &&
      !this.#core.isDrained(role) &&
      performance.now() < deadline
    )
      await sleep(drainPollIntervalMs);
  }

  async #shutDown(): Promise<void> {
    const { listeners, requests, engine, log, auth } = this.#deps;
    if (this.#deps.reclaimsAtClose && this.#failure === undefined)
      await reclaimAtClose({
        engine,
        store: this.#deps.healer.store,
        drainCollector: (deadline) => this.#drainCore("collector", deadline),
      });
    this.#deferredStart?.cancel();
    auth.files.close();
    this.#discovery.stop();
    this.#health.stop();
    this.#contextKeys.close();
    listeners.drain();
    const deadline = performance.now() + drainMsMax;
    this.#clients.drain();
    await requests.drain(drainMsMax);
    await this.#drainCore("coordinator", deadline);
    await this.#drainCore("replica", performance.now() + replicaDrainMsMax);
    this.#driver.stop();
    requests.close();
    this.#clients.close();
    this.#peers.close();
    this.#keepAlive.stop();
    this.#diskMonitor.stop();
    this.#activity.stop();
    await this.#deps.scripts.close();
    try {
      await this.#deps.healer.close();
    } finally {
      // Close the engine and the listeners even if another close fails.
      await Promise.allSettled([engine.close(), listeners.close()]).then(([engineClosed]) => {
        if (engineClosed.status === "rejected") throw engineClosed.reason;
      });
    }
    log.info("node.closed", { id: this.id });
  }
}

function joinAbortedError(id: NodeId): ClusterError {
  const message = `the staged join of node ${id} was aborted`;
  return new ClusterError("JOIN_ABORTED", `${message}; use an empty data directory to join again`);
}

function logFailedError(cause: unknown): ClusterError {
  return new ClusterError("LOG_FAILED", messageOf(cause), { cause, applied: "no" });
}
