/**
 * A cluster in one process and in virtual time. It runs the real core, store and engine on
 * in-memory disks and a simulated network. The seed determines the whole run.
 */
import { loadHash } from "../../../native-free-engine/base/hash.ts";
import type { Engine } from "../../../native-free-engine/index.ts";
import { loadFilterPackage } from "../../../native-free-engine/sstable/bloom-filter.ts";
import type { Effect, Notice } from "../../../src/core/events.ts";
import { gcDefaults } from "../../../src/core/tombstone-gc/collector.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { protocolVersionMax } from "../../../src/model/base/protocol-version.ts";
import type { PubSubCall } from "../../../src/model/base/pubsub-messages.ts";
import { seededRandom } from "../../../src/model/base/random.ts";
import {
  currentMemberIds,
  isSoleMember,
  type JoinCandidate,
  type RingState,
} from "../../../src/model/ring/ring-state.ts";
import type { Command, KeyCommand, Result } from "../../../src/protocol/commands.ts";
import type { Message } from "../../../src/protocol/messages.ts";
import type { Store } from "../../../src/store/store.ts";
import type { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { InvariantMonitor } from "../checkers/invariant-monitor.ts";
import { Exemptions } from "../model/exemptions.ts";
import type { MachineClock } from "./clocks.ts";
import { buildInitialRing, resolveSimOptions, type SimClusterOptions } from "./cluster-options.ts";
import { SimDriver } from "./driver.ts";
import { DroppedConnections } from "./dropped-connections.ts";
import { ExpirySweeps } from "./expiry-sweeps.ts";
import {
  type CheckpointFiles,
  type CpuQuota,
  createDiskFactory,
  type DiskFactory,
  databaseDirectory,
  type Host,
  type HostImage,
  newHost,
  openIncarnation,
  type SimIncarnation,
  type UntimedEvent,
} from "./host.ts";
import { InitialQueues } from "./initial-queues.ts";
import { KeyTraffic } from "./key-traffic.ts";
import { Network } from "./network.ts";
import { Timeline } from "./timeline.ts";
import { Trace } from "./trace.ts";
import { Wire } from "./wire.ts";

export class SimCluster {
  readonly timeline: Timeline;
  readonly trace = new Trace();
  readonly keyTraffic = new KeyTraffic();
  readonly expirySweeps: ExpirySweeps;
  readonly network: Network;
  readonly connections: DroppedConnections = new DroppedConnections(this);
  readonly exemptions: Exemptions = new Exemptions();
  readonly notices: {
    readonly at: number;
    readonly node: NodeId;
    readonly notice: Notice;
    /** How late the node's timers may have been, because of long turns of its event loop. */
    readonly lateMs: number;
  }[] = [];
  /** Whether some scripts outlast a leader's term, or the deadline of their request. */
  hasSlowScripts = true;
  /** If set, the time that each script takes. */
  scriptMs: number | undefined;
  /** True once a single node has run with a damaged table. */
  hasDamagedSoleCopy = false;
  readonly scriptRuns: { readonly at: number; readonly ms: number }[] = [];
  readonly monitor: InvariantMonitor;
  readonly checkpoints: CheckpointFiles[] = [];
  /**
   * Test hook, called before a node performs each effect, such as a send or a store operation. If
   * the hook crashes the node, the node's remaining effects are discarded.
   */
  beforeEffect: (node: NodeId, effect: Effect) => void = () => {};
  /** Passes each effect to the nodes' client listeners, which need ring changes. */
  onEffect: (node: NodeId, effect: Effect) => void = () => {};
  /** Tells the client network that `incarnation.downNodes` has changed. */
  onDownChanged: (incarnation: SimIncarnation) => void = () => {};
  /** Tells the client network that a node's process has ended. */
  onExit: (incarnation: SimIncarnation) => void = () => {};
  /** Called when the first node installs a ring. */
  onNewRing: () => void = () => {};
  /** The newest ring that any node has installed, including a node that is down now. */
  newestRing: RingState;
  /** Test hook that drops a message by returning true. It may call `send` later to delay it. */
  intercept: (from: NodeId, to: NodeId, message: Message, send: () => void) => boolean = () =>
    false;
  readonly #options: Required<SimClusterOptions>;
  readonly wire: Wire;
  readonly #initialQueues: InitialQueues;
  readonly #driver: SimDriver;
  readonly #newDisk: DiskFactory;
  readonly #hosts = new Map<NodeId, Host>();
  readonly #initialRing: RingState;
  /** The ring that each new node received in its join reply. */
  readonly #joinRings = new Map<NodeId, RingState>();
  /** Caches each node's data centre, which never changes and is needed for every message. */
  readonly #dcs = new Map<NodeId, string>();
  /** The newest protocol that nodes report to their peers. The cluster does not switch beyond it. */
  #reportedProtocol: number;
  #requests = 0;
  #joined = 0;
  #incarnationCounter = 0;

  /** `resumed` gives the ring and the time of a cluster that is restored from checkpoints. */
  constructor(options: SimClusterOptions, resumed?: { ring: RingState; now: number }) {
    this.timeline = new Timeline(resumed?.now ?? 1_700_000_000_000);
    const resolved = resolveSimOptions(options);
    this.#options = resolved;
    this.#reportedProtocol = resolved.protocol;
    this.expirySweeps = new ExpirySweeps(resolved.partitions);
    this.#newDisk = createDiskFactory(this.timeline, resolved);
    this.network = new Network(this.timeline, resolved.seed, resolved.conditions);
    this.#initialRing = resumed?.ring ?? buildInitialRing(resolved);
    this.newestRing = this.#initialRing;
    for (const id of currentMemberIds(this.#initialRing)) this.#addHost(id);
    this.#initialQueues = new InitialQueues(this.timeline, this.ids);
    this.network.isCrossDc = (from, to) => this.#dcOf(from) !== this.#dcOf(to);
    this.monitor = new InvariantMonitor({
      exemptions: this.exemptions,
      partitions: resolved.partitions,
      w: resolved.w,
      isCrossDc: this.network.isCrossDc,
    });
    this.wire = new Wire(this);
    this.#driver = new SimDriver({
      timeline: this.timeline,
      trace: this.trace,
      monitor: this.monitor,
      onDownChanged: (incarnation) => this.onDownChanged(incarnation),
      beforeEffect: (node, effect) => {
        if (effect.kind === "ring" && isNewer(effect.state, this.newestRing)) {
          this.newestRing = effect.state;
          this.onNewRing();
        }
        if (effect.kind === "store") {
          this.keyTraffic.recordStoreWork(this.timeline.now, node, effect.work);
          this.expirySweeps.recordStoreWork(this.timeline.now, node, effect.work);
        }
        this.onEffect(node, effect);
        this.beforeEffect(node, effect);
      },
      onExecutorCommit: (node, entries) => {
        this.keyTraffic.recordStoredKeys(this.timeline.now, node, entries.length);
        this.expirySweeps.recordEntries(entries);
      },
      onScript: (seed) => {
        const isSlow = this.hasSlowScripts && seed % 16 === 0;
        const ms = this.scriptMs ?? (isSlow ? seed % 997 : seed % 3);
        this.scriptRuns.push({ at: this.timeline.now, ms });
        return ms;
      },
      onNotice: (node, { notice }) => {
        const lateMs = this.hostOf(node)?.incarnation?.eventLoop.recentCpuMs ?? 0;
        this.notices.push({ at: this.timeline.now, node, notice, lateMs });
      },
      post: (from, to, original) => {
        const message = withReportedProtocol(original, this.#reportedProtocol);
        const send = (): void =>
          this.#initialQueues.send(from, to, () => this.#post(from, to, message));
        if (!this.intercept(from, to, message, send)) this.connections.send(from, to, send);
      },
    });
  }

  get ids(): readonly NodeId[] {
    return [...this.#hosts.keys()];
  }

  /** The default write quorum. */
  get w(): number {
    return this.#options.w;
  }

  get cpuMsPerKey(): number {
    return this.#options.cpuMsPerKey;
  }

  get gcRestMs(): number {
    return this.#options.gcTuning.restMs ?? gcDefaults.restMs;
  }

  get live(): readonly NodeId[] {
    return this.ids.filter((id) => this.#host(id).incarnation !== undefined);
  }

  /**
   * The running nodes that accept client requests. A node accepts requests if its state is "member"
   * or "leaving" in its own copy of the ring.
   */
  get serving(): readonly NodeId[] {
    return this.live.filter((id) => {
      const { state } = this.ringOf(id).members.find((member) => member.id === id) ?? {};
      return state === "member" || state === "leaving";
    });
  }

  get stopped(): readonly NodeId[] {
    return this.ids.filter((id) => this.#host(id).incarnation === undefined);
  }

  /**
   * Loads the hash and filter libraries. Loading reads real files, so call this before
   * `withDeterminismGuard`, which forbids file access.
   */
  async prepare(): Promise<void> {
    await Promise.all([loadHash(), loadFilterPackage()]);
  }

  /** Starts all nodes and waits until no replica is rebuilding. */
  async start(): Promise<void> {
    await this.prepare();
    for (const id of this.ids) await this.restart(id);
    await this.run(3_000);
    await this.pollUntil(() => this.isRebuilt, 60_000);
  }

  /** Acts as the upgrade of the last member. The cluster switches once every member answers a poll. */
  allowProtocolSwitch(): void {
    this.#reportedProtocol = protocolVersionMax;
  }

  /** Allows the switch to the newest protocol, and runs until every running member has it. */
  async switchProtocol(): Promise<void> {
    this.allowProtocolSwitch();
    const hasSwitched = (id: NodeId): boolean => this.ringOf(id).protocol === protocolVersionMax;
    if (!(await this.pollUntil(() => this.#liveMembers.every(hasSwitched), 60_000)))
      throw new Error(`the cluster did not switch to protocol ${protocolVersionMax}`);
  }

  run(ms: number): Promise<void> {
    return this.timeline.runUntil(this.timeline.now + ms);
  }

  /** Runs until `isDone` returns true. Returns false if `ms` passes first. */
  async runUntil(isDone: () => boolean, ms = 120_000): Promise<boolean> {
    await this.timeline.runUntil(this.timeline.now + ms, isDone);
    return isDone();
  }

  /** Like `runUntil`, but for expensive conditions: checks every 100 ms instead of every event. */
  async pollUntil(isDone: () => boolean, ms: number): Promise<boolean> {
    const end = this.timeline.now + ms;
    while (!isDone()) {
      if (this.timeline.now >= end) return false;
      await this.run(100);
    }
    return true;
  }

  /** Advances virtual time until `promise` settles, and returns its result. */
  async settle<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const onSettled = (): void => {
      isSettled = true;
    };
    promise.then(onSettled, onSettled);
    if (!(await this.runUntil(() => isSettled, 600_000)))
      throw new Error("a call did not settle within 10 minutes");
    return promise;
  }

  /** Resolves after `ms` of virtual time. Does not advance the time itself. */
  pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.timeline.after(ms, resolve);
    });
  }

  /** Simulates a power cut. `survival` is the fraction of unsynced data that survives. */
  crash(id: NodeId, survival = 0.5): void {
    const host = this.#host(id);
    if (host.incarnation === undefined) return;
    host.incarnation.engineClock.isStopped = true;
    host.image = this.#copyImage(host, survival);
    this.#detach(host);
  }

  /**
   * Closes the store and the engine as a stopping node does, and then cuts the power. Requests in
   * flight are not drained. A failure to close, as on a failing disk, ends like a crash. A sole member
   * first runs its immediate GC rounds, as the node of `open` does.
   */
  async stop(id: NodeId): Promise<void> {
    const host = this.#host(id);
    if (host.incarnation !== undefined && isSoleMember(this.ringOf(id), id))
      await this.drainCollector(id);
    const { incarnation } = host;
    if (incarnation === undefined) return;
    const { store, engine } = incarnation;
    let isClosed = false;
    const onClosed = (): void => {
      isClosed = true;
    };
    this.#detach(host);
    void ("shutDown" in store ? store.shutDown() : store.close())
      .finally(() => engine.close())
      .then(onClosed, onClosed);
    await this.runUntil(() => isClosed, 30_000);
    incarnation.engineClock.isStopped = true;
    host.image = this.#copyImage(host, 0);
  }

  /** Runs the node's immediate GC rounds, and waits up to a second for their watermarks. */
  async drainCollector(id: NodeId): Promise<void> {
    const core = this.coreOf(id);
    this.inject(id, { kind: "drain", role: "collector" });
    await this.runUntil(() => core.isDrained("collector"), 1_000);
  }

  /** Pauses the process until `thaw`. Its connections stay open. */
  freeze(id: NodeId): void {
    const host = this.#host(id);
    host.isFrozen = true;
    host.backlog ??= [];
  }

  thaw(id: NodeId): void {
    const host = this.#host(id);
    if (!host.isFrozen) return;
    host.isFrozen = false;
    this.#resume(host);
  }

  /** Limits the CPU time of the process until it ends. Omit `limit` to remove the limit. */
  setCpuQuota(id: NodeId, limit?: CpuQuota): void {
    const host = this.#host(id);
    const quota = limit && { ...limit };
    host.cpuQuota = quota;
    const run = (): void => {
      if (host.cpuQuota !== quota) return;
      this.#resume(host);
      if (quota === undefined) return;
      this.timeline.afterSync(quota.periodMs, run);
      this.timeline.afterSync(quota.runMs, () => {
        if (host.cpuQuota === quota) host.backlog ??= [];
      });
    };
    run();
  }

  /** Makes each sync take at least `ms`, until the process ends. Infinity stalls the disk. */
  setSyncDelay(id: NodeId, ms: number): void {
    this.#host(id).diskState.syncDelayMs = ms;
  }

  /** Limits the size of the node's disk. The limit is removed when the node crashes. */
  setCapacity(id: NodeId, bytes: number): void {
    this.#host(id).image.disk.capacityBytes = bytes;
  }

  /** Copies the node's disk, including unsynced data. */
  imageOf(id: NodeId): HostImage {
    return this.#copyImage(this.#host(id), 1);
  }

  /** Replaces the disk of a stopped node with a copy of `image`. */
  restore(id: NodeId, image: HostImage): void {
    const host = this.#host(id);
    if (host.incarnation !== undefined) throw new Error(`node ${id} is running`);
    this.monitor.onDiskLost(id);
    host.image = { ...image, disk: image.disk.crash({ survival: 1 }) };
  }

  /** Replaces a stopped node's disk with one that holds these database files. */
  replaceDatabase(id: NodeId, files: CheckpointFiles["files"]): void {
    const host = this.#host(id);
    const disk = this.#newDisk(host.diskState);
    disk.makeDirectorySync(databaseDirectory);
    for (const [name, bytes] of files) disk.replace(`${databaseDirectory}/${name}`, bytes.slice());
    this.restore(id, { ...host.image, disk });
  }

  /**
   * Tries to start the node on a copy of `image`. On failure, puts the node's original disk back
   * and returns false.
   */
  async tryStartOn(id: NodeId, image: HostImage): Promise<boolean> {
    const host = this.#host(id);
    const own = host.image;
    host.image = { ...image, disk: image.disk.crash({ survival: 1 }) };
    try {
      await this.restart(id);
      return true;
    } catch {
      host.image = own;
      return false;
    }
  }

  setDiskSlowdown(id: NodeId, factor: number): void {
    this.#host(id).diskState.slowdown = factor;
  }

  clockOf(id: NodeId): MachineClock {
    return this.#host(id).clock;
  }

  async restart(id: NodeId): Promise<void> {
    const host = this.#host(id);
    if (host.incarnation !== undefined) return;
    let opened: SimIncarnation | Error | undefined;
    const settle = (outcome: SimIncarnation | Error): void => {
      opened = outcome;
    };
    void this.#open(host).then(settle, settle);
    await this.runUntil(() => opened !== undefined, 60_000);
    const incarnation = opened as SimIncarnation | Error | undefined;
    if (incarnation === undefined || incarnation instanceof Error) {
      throw new Error(`node ${id} failed to start`, { cause: incarnation });
    }
    host.incarnation = incarnation;
    this.#driver.start(host, incarnation);
    this.#initialQueues.onStarted(id);
    this.#setLinks(id, true);
    this.#refuseConnections(host, incarnation);
  }

  /**
   * Adds a new node by sending a join request to member `via`. Starts the new node and returns its
   * ID.
   */
  async join(
    via: NodeId,
    overrides: Partial<JoinCandidate> & { stage?: boolean } = {},
    deadlineMs = 10_000,
  ): Promise<NodeId> {
    const address = `newcomer-${++this.#joined}:7400`;
    const candidate = {
      address,
      dc: "dc1",
      rack: this.#options.rackOf(this.#options.nodes + this.#joined),
      weight: 1,
      protocol: protocolVersionMax,
      ...overrides,
    };
    const reply = await this.admin(via, "join", candidate, deadlineMs);
    const { id, ring } = reply as { id: NodeId; ring: RingState };
    if (this.#hosts.has(id)) throw new Error(`node ${id} already exists`);
    this.#addHost(id);
    this.#joinRings.set(id, ring);
    await this.restart(id);
    return id;
  }

  /** Tells a running node the addresses of members, as its transport does after a handshake. */
  reportAddresses(id: NodeId, addresses: ReadonlyMap<NodeId, string>): void {
    const host = this.#host(id);
    if (host.incarnation !== undefined)
      this.#driver.step(host, host.incarnation, { kind: "addresses", addresses });
  }

  /** Permanently removes the machine and its disk, without changing the ring. */
  destroy(id: NodeId): void {
    this.crash(id);
    this.monitor.onDiskLost(id);
    this.#hosts.delete(id);
  }

  /** Switches off the machine of a node that has left the cluster. */
  retire(id: NodeId): void {
    this.crash(id);
    this.#hosts.delete(id);
  }

  /** Runs an admin command. On failure, throws an error with the code in its message. */
  async admin(via: NodeId, name: string, args: object, deadlineMs = 10_000): Promise<unknown> {
    const text = JSON.stringify(args);
    const result = await this.runRequest(via, { kind: "admin", name, arguments: text, deadlineMs });
    if (result?.kind === "answer") return JSON.parse(result.json);
    const why = result?.kind === "failed" ? `${result.code}: ${result.message}` : "no answer";
    throw new Error(`${name} at node ${via}: ${why}`);
  }

  /**
   * Sends a client request. Resolves to undefined if the node is down or does not reply in time.
   */
  request(id: NodeId, command: Command): Promise<Result | undefined> {
    const { incarnation } = this.#hosts.get(id) ?? {};
    if (incarnation === undefined) return Promise.resolve(undefined);
    const request = this.#requests + 1;
    return new Promise((resolve) => {
      // A crashed node never replies, so the client times out. The monitor still checks late
      // replies.
      this.timeline.afterSync(command.deadlineMs + 500, () => {
        if (!incarnation.pendingReplies.has(request)) return;
        this.timeline.markAsyncWork();
        resolve(undefined);
      });
      this.submit(id, command, resolve);
    });
  }

  /** Passes a command to the core of a running node. A node that crashes never calls `onReply`. */
  submit(id: NodeId, command: Command, onReply: (result: Result) => void, caller?: number): void {
    const host = this.#hosts.get(id);
    if (host?.incarnation === undefined) return;
    const request = ++this.#requests;
    this.keyTraffic.record(this.timeline.now, id, command);
    host.incarnation.pendingReplies.set(request, this.monitor.onRequest(id, command, onReply));
    this.#driver.step(host, host.incarnation, { kind: "request", id: request, command, caller });
  }

  callPubSub(id: NodeId, call: PubSubCall): void {
    const host = this.#hosts.get(id);
    if (host?.incarnation === undefined) return;
    const done = (result: never): void => {
      this.timeline.markAsyncWork();
      call.done(result);
    };
    this.#driver.step(host, host.incarnation, {
      kind: "pubsub",
      call: { ...call, done } as PubSubCall,
    });
  }

  /** Like `submit`, but passes the commands as one event. */
  submitBatch(
    id: NodeId,
    batch: readonly (readonly [KeyCommand, (result: Result) => void, (number | undefined)?])[],
  ): void {
    const host = this.#hosts.get(id);
    const incarnation = host?.incarnation;
    if (host === undefined || incarnation === undefined) return;
    const requests = batch.map(([command, onReply, caller]) => {
      const request = ++this.#requests;
      this.keyTraffic.record(this.timeline.now, id, command);
      incarnation.pendingReplies.set(request, this.monitor.onRequest(id, command, onReply));
      return { id: request, command, caller };
    });
    this.#driver.step(host, incarnation, { kind: "request-batch", requests });
  }

  /** Like `request`, but sends the commands as one batch. */
  requestBatch(id: NodeId, commands: readonly KeyCommand[]): Promise<Result | undefined>[] {
    const batch: [KeyCommand, (result: Result) => void][] = [];
    const results = commands.map(
      (command) =>
        new Promise<Result | undefined>((resolve) => {
          batch.push([command, resolve]);
          this.timeline.afterSync(command.deadlineMs + 500, () => {
            this.timeline.markAsyncWork();
            resolve(undefined);
          });
        }),
    );
    this.submitBatch(id, batch);
    return results;
  }

  /** Returns the node's machine, or undefined if it was destroyed. */
  hostOf(id: NodeId): Host | undefined {
    return this.#hosts.get(id);
  }

  /** Like `request`, but advances virtual time until the request completes. */
  async runRequest(id: NodeId, command: Command): Promise<Result | undefined> {
    let answer: { readonly result: Result | undefined } | undefined;
    void this.request(id, command).then((result) => {
      answer = { result };
    });
    await this.runUntil(() => answer !== undefined);
    return answer?.result;
  }

  /** Delivers an event that the server layer would produce. */
  inject(id: NodeId, event: UntimedEvent): void {
    const host = this.#host(id);
    if (host.incarnation !== undefined) this.#driver.step(host, host.incarnation, event);
  }

  coreOf(id: NodeId): SimIncarnation["node"] {
    const { incarnation } = this.#host(id);
    if (incarnation === undefined) throw new Error(`node ${id} is not running`);
    return incarnation.node;
  }

  storeOf(id: NodeId): Pick<Store, "run" | "ready"> {
    const { incarnation } = this.#host(id);
    if (incarnation === undefined) throw new Error(`node ${id} is down`);
    return incarnation.store;
  }

  engineOf(id: NodeId): Engine {
    const { incarnation } = this.#host(id);
    if (incarnation === undefined) throw new Error(`node ${id} is down`);
    return incarnation.engine;
  }

  /** Flushes the memtable of a running node to a table. */
  async flush(id: NodeId): Promise<void> {
    const flushed = this.#hosts.get(id)?.incarnation?.engine.flush();
    let isSettled = flushed === undefined;
    const onSettled = (): void => {
      isSettled = true;
    };
    void flushed?.then(onSettled, onSettled);
    await this.run(50);
    // The flush needs simulated time, which does not pass while this function awaits it.
    if (!isSettled && !(await this.runUntil(() => isSettled)))
      throw new Error(`the flush of node ${id} did not finish`);
    await flushed;
  }

  /** The node's current disk. A crash replaces this object. */
  diskOf(id: NodeId): MemoryDisk {
    return this.#host(id).image.disk;
  }

  ringOf(id: NodeId): RingState {
    return this.#host(id).incarnation?.node.ring.state ?? this.#initialRing;
  }

  /** The newest ring that any live node has installed. */
  get ring(): RingState {
    const states = this.live.map((id) => this.ringOf(id));
    return states.reduce((best, each) => (isNewer(each, best) ? each : best), this.#initialRing);
  }

  /** Whether every running member has installed `newestRing`. */
  get haveNewestRing(): boolean {
    return this.#liveMembers.every((id) => !isNewer(this.newestRing, this.ringOf(id)));
  }

  /** Whether no live member is rebuilding a replica. */
  get isRebuilt(): boolean {
    return this.monitor.areRebuilt(this.#liveMembers);
  }

  /** Whether all live members have the newest ring and no move, leave or rebuild is in progress. */
  get isStable(): boolean {
    const { epoch, generation, moves, members } = this.ring;
    if (members.some(({ state }) => state === "leaving")) return false;
    const hasNewestRing = (id: NodeId): boolean => {
      const state = this.ringOf(id);
      return state.epoch === epoch && state.generation === generation;
    };
    return moves.length === 0 && this.#liveMembers.every(hasNewestRing) && this.isRebuilt;
  }

  /** The running nodes that have not left the cluster. */
  get #liveMembers(): readonly NodeId[] {
    const { members } = this.ring;
    const left = new Set(members.filter(({ state }) => state === "left").map(({ id }) => id));
    return this.live.filter((id) => !left.has(id));
  }

  #resume(host: Host): void {
    if (host.isFrozen) return;
    const waiting = host.backlog ?? [];
    host.backlog = undefined;
    for (const callback of waiting) this.timeline.after(0, callback);
  }

  /** Stops the delivery of events to the process, and closes its connections. */
  #detach(host: Host): void {
    const { incarnation } = host;
    incarnation?.eventLoop.flushOutput();
    host.incarnation = undefined;
    incarnation?.driver?.stop();
    incarnation?.eventLoop.close();
    if (incarnation !== undefined) this.onExit(incarnation);
    host.backlog = undefined;
    host.isFrozen = false;
    host.cpuQuota = undefined;
    host.diskState.syncDelayMs = 0;
    host.diskState.isFailing = false;
    this.connections.onExit(host.id);
    this.#initialQueues.onExit(host.id);
    this.monitor.onCrash(host.id);
    this.network.onCrash(host.id);
    this.#setLinks(host.id, false);
  }

  #copyImage({ image }: Host, survival: number): HostImage {
    const random = seededRandom(this.#options.seed * 31 + ++this.#incarnationCounter);
    const disk = image.disk.crash({ survival, random: () => random.below(1e9) / 1e9 });
    disk.capacityBytes = Number.POSITIVE_INFINITY;
    return { ...image, disk };
  }

  async #open(host: Host): Promise<SimIncarnation> {
    let opened: SimIncarnation | undefined;
    // Defer store callbacks until the node has finished starting.
    const whenStarted = (callback: (incarnation: SimIncarnation) => void): void =>
      this.timeline.after(opened === undefined ? 1 : 0, () => {
        if (opened === undefined) whenStarted(callback);
        else if (host.incarnation === opened) callback(opened);
      });
    opened = await openIncarnation(host, {
      ...this.#options,
      timeline: this.timeline,
      checkpoints: this.checkpoints,
      incarnation: ++this.#incarnationCounter,
      ring: this.#joinRings.get(host.id) ?? this.#initialRing,
      onDamage: (partition) => {
        if (partition === undefined) return;
        whenStarted((incarnation) =>
          this.#driver.step(host, incarnation, { kind: "damage", partition }),
        );
      },
      onDataRemoved: (partition) => {
        if (opened !== undefined) this.#driver.step(host, opened, { kind: "damage", partition });
      },
      onFatal: () => whenStarted(() => this.crash(host.id)),
    });
    return opened;
  }

  #addHost(id: NodeId): void {
    this.#hosts.set(id, newHost(id, this.timeline, this.#newDisk));
  }

  #post(from: NodeId, to: NodeId, message: Message): void {
    const target = this.#hosts.get(to);
    if (target === undefined) return;
    this.wire.send({ from, to, epoch: this.ringOf(from).epoch }, message, (arrived, epoch) => {
      if (target.incarnation === undefined) return;
      this.keyTraffic.record(this.timeline.now, to, arrived);
      this.#driver.step(target, target.incarnation, {
        kind: "message",
        from,
        epoch,
        message: arrived,
      });
    });
  }

  /**
   * Notifies each running peer that its connection to node `id` is up or down. When the connections
   * come up, also notifies node `id`.
   */
  #setLinks(id: NodeId, up: boolean): void {
    for (const other of this.ids) {
      const host = this.#host(other);
      const mine = this.#host(id).incarnation;
      if (other === id || host.incarnation === undefined) continue;
      this.#driver.step(host, host.incarnation, { kind: "link", peer: id, up });
      if (up && mine !== undefined) {
        this.#driver.step(this.#host(id), mine, { kind: "link", peer: other, up });
      }
    }
  }

  /**
   * Tells a starting node that its connections to the members that have exited fail, as its transport
   * would. Otherwise it would take their replayed frames as proof that they run.
   */
  #refuseConnections(host: Host, incarnation: SimIncarnation): void {
    for (const peer of currentMemberIds(this.ringOf(host.id))) {
      const other = this.#hosts.get(peer);
      if (other !== undefined && other.incarnation === undefined && other.image.started > 0)
        this.#driver.step(host, incarnation, { kind: "link", peer, up: false });
    }
  }

  #dcOf(id: NodeId): string | undefined {
    const known = this.#dcs.get(id);
    if (known !== undefined) return known;
    const joined = this.#joinRings.get(id)?.members.find((member) => member.id === id);
    const dc = (joined ?? this.#initialRing.members.find((member) => member.id === id))?.dc;
    if (dc !== undefined) this.#dcs.set(id, dc);
    return dc;
  }

  #host(id: NodeId): Host {
    const host = this.#hosts.get(id);
    if (host === undefined) throw new Error(`there is no node ${id}`);
    return host;
  }
}

/** Makes a node's state report name `protocol` as its newest one, as the previous release's would. */
function withReportedProtocol(message: Message, protocol: number): Message {
  if (protocol === protocolVersionMax || message.kind !== "survey-reply") return message;
  const report = JSON.parse(message.answer);
  if (report?.protocol === undefined) return message;
  return { ...message, answer: JSON.stringify({ ...report, protocol }) };
}

function isNewer(a: RingState, b: RingState): boolean {
  return a.generation > b.generation || (a.generation === b.generation && a.epoch > b.epoch);
}
