/**
 * A simulated machine. Its disk, clocks and node ID survive a crash. All other state is lost with
 * the process. A simulated node opens its data directory as the real server does, but opens no
 * sockets.
 */

import { inlineWorkers } from "../../../native-free-engine/compaction/workers.ts";
import type { Clock } from "../../../native-free-engine/env/clock.ts";
import type { Engine } from "../../../native-free-engine/index.ts";
import {
  type PinnedCheckpoint,
  pinEngineCheckpoint,
} from "../../../native-free-engine/online-repair.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import type { Event, StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import { Node } from "../../../src/core/node.ts";
import { type QuorumTuning, quorumDefaults } from "../../../src/core/requests/pending-request.ts";
import type { SlowRequestOptions } from "../../../src/core/requests/slow-requests.ts";
import { type GcTuning, gcDefaults } from "../../../src/core/tombstone-gc/collector.ts";
import { ClusterError } from "../../../src/errors.ts";
import { Executor } from "../../../src/executor/executor.ts";
import type { NodeId, Partition } from "../../../src/model/base/ids.ts";
import { seededRandom } from "../../../src/model/base/random.ts";
import type { RingState } from "../../../src/model/ring/ring-state.ts";
import type { Entry } from "../../../src/model/versions/versions.ts";
import { decodeRing, encodeRing } from "../../../src/protocol/codec/ring.ts";
import type { Result } from "../../../src/protocol/commands.ts";
import type { RedisJob, RedisOutcome } from "../../../src/redis/run.ts";
import { NodeClock } from "../../../src/server/clock.ts";
import type { Driver } from "../../../src/server/driver.ts";
import { KeySampler } from "../../../src/server/metrics/key-sampler.ts";
import { ScriptCache } from "../../../src/server/redis/script-cache.ts";
import { nodeTuning } from "../../../src/server/storage/data-directory.ts";
import { Healer } from "../../../src/store/healing/healer.ts";
import { Store } from "../../../src/store/store.ts";
import { abandon } from "../../support/leaks.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import type { Schedule } from "../../support/memory-disk/file.ts";
import { EngineClock, MachineClock } from "./clocks.ts";
import { EventLoop } from "./event-loop.ts";
import type { Timeline } from "./timeline.ts";

/** The contents of a data directory. */
export interface HostImage {
  readonly disk: MemoryDisk;
  readonly nodeId: NodeId;
  /** Start time of the last node process that used the directory. */
  readonly started: number;
}

/** The properties of a machine's disk that survive a crash. */
export interface DiskState {
  /** Multiplies the duration of each sync. */
  slowdown: number;
  /** The minimum duration of a sync. Infinity stalls the syncs until it changes. */
  syncDelayMs: number;
  /** Whether the free space is so low that the engine refuses puts, but not deletes. */
  isBelowReserve: boolean;
  /** Whether the disk has space for writes, but none to spare for transfers. */
  isLowOnSpace?: boolean;
  /** Whether an I/O error was injected since the process started. */
  isFailing?: boolean;
  isDamaged?: boolean;
  /** Receives the completions of disk operations. */
  eventLoop?: EventLoop;
}

/** One node's part of a checkpoint. */
export interface CheckpointFiles {
  readonly name: string;
  readonly node: NodeId;
  /** The node's ring when the checkpoint began. The files may hold a newer one. */
  readonly ring: RingState;
  readonly files: ReadonlyMap<string, Uint8Array>;
  /** The ID of the hold in which the node fixed its state, if there was one. */
  readonly hold: number | undefined;
}

/** The process runs for `runMs` in every `periodMs`. */
export interface CpuQuota {
  readonly runMs: number;
  readonly periodMs: number;
}

export interface Host {
  readonly id: NodeId;
  readonly clock: MachineClock;
  readonly diskState: DiskState;
  image: HostImage;
  incarnation: SimIncarnation | undefined;
  isFrozen: boolean;
  /** Set while the process gets only a part of the CPU time. */
  cpuQuota: CpuQuota | undefined;
  /** Events that wait until the process runs again. Undefined while it runs. */
  backlog: (() => void)[] | undefined;
}

/** One run of a node's process. */
export interface SimIncarnation {
  readonly node: Node;
  readonly executor: Executor;
  readonly store: Store | Healer;
  readonly engine: Engine;
  readonly engineClock: EngineClock;
  readonly eventLoop: EventLoop;
  /** The clock that timestamps the core's events. */
  readonly clock: NodeClock;
  readonly scriptCache: ScriptCache;
  readonly keySampler: KeySampler;
  readonly pendingReplies: Map<number, (result: Result) => void>;
  /** Undefined until the node starts. */
  driver?: Driver;
  /** Simulates the script threads. Undefined until the node starts. */
  evaluate?(job: RedisJob): Promise<RedisOutcome>;
  onExecutorCommit?(entries: readonly Entry[]): void;
  /** The nodes that this node's clients should query last. */
  downNodes?: readonly NodeId[];
}

export interface IncarnationDeps {
  readonly timeline: Timeline;
  readonly seed: number;
  /** A number for this process start, unique across all nodes of the cluster. */
  readonly incarnation: number;
  readonly partitions: number;
  readonly cpuMsPerKey: number;
  readonly memtableBytes: number;
  readonly changeLogBytes: number;
  readonly durability: "sync" | "os";
  readonly r: number;
  readonly w: number;
  readonly gcTuning: Partial<GcTuning>;
  readonly quorumTuning: Partial<QuorumTuning>;
  readonly slowRequests: SlowRequestOptions;
  /** The ring to start with if the data directory has no stored ring. */
  readonly ring: RingState;
  onDamage(partition: Partition | undefined): void;
  onFatal(): void;
  /** Output array. */
  readonly checkpoints: CheckpointFiles[];
  readonly selfHealing: boolean;
  onDataRemoved(partition: Partition): void;
}

export function newHost(id: NodeId, timeline: Timeline, newDisk: DiskFactory): Host {
  const diskState = { slowdown: 1, syncDelayMs: 0, isBelowReserve: false };
  const image = { disk: newDisk(diskState), nodeId: id, started: 0 };
  const clock = new MachineClock(timeline);
  return {
    id,
    clock,
    diskState,
    image,
    incarnation: undefined,
    isFrozen: false,
    cpuQuota: undefined,
    backlog: undefined,
  };
}

const syncPollMs = 50;

export type DiskFactory = (state: DiskState) => MemoryDisk;

/**
 * Returns a factory for simulated disks. Each sync takes up to `diskMsMax`, so a power cut can
 * occur between a write and its sync. If `diskMsMax` is 0, syncs are instant.
 */
export function createDiskFactory(
  timeline: Timeline,
  { seed, diskMsMax }: { readonly seed: number; readonly diskMsMax: number },
): DiskFactory {
  const now = (): number => timeline.now;
  let disks = 0;
  return (state) => {
    disks += 1;
    const random = seededRandom(seed * 64 + 63 + disks * 7_919);
    const schedule: Schedule = (run, kind) => {
      const startedAt = timeline.now;
      const delayLeftMs = (): number =>
        kind === "sync" ? startedAt + state.syncDelayMs - timeline.now : 0;
      if (diskMsMax === 0 && delayLeftMs() === 0) return Promise.resolve().then(run);
      return new Promise((resolve, reject) => {
        const finish = (): void => {
          try {
            if (delayLeftMs() > 0) timeline.after(Math.min(delayLeftMs(), syncPollMs), finish);
            else {
              const result = run();
              if (state.eventLoop === undefined) resolve(result);
              else state.eventLoop.run(() => resolve(result));
            }
          } catch (error) {
            reject(error as Error);
          }
        };
        timeline.after(((1 + random.below(999)) / 1_000) * diskMsMax * state.slowdown, finish);
      });
    };
    return new MemoryDisk({ schedule, now });
  };
}

export const databaseDirectory = "/db";
export const newIdentity = () => ({ databaseId: "00".repeat(16), hashSeed: 7 });

export function openDatabase(
  disk: MemoryDisk,
  clock: Clock,
  memtableBytes = 256 << 10,
  healer?: Healer,
  durability: "sync" | "os" = "sync",
): Promise<Engine> {
  return openWithEnv(
    { disk, clock, workers: inlineWorkers(disk, clock) },
    databaseDirectory,
    {
      durability,
      groupCommit: "turn",
      memtableBytes,
      cacheBytes: 1 << 20,
    },
    { memoryBytes: 1 << 30, newIdentity, repair: healer?.repair, tuning: nodeTuning },
  );
}

export async function openIncarnation(host: Host, deps: IncarnationDeps): Promise<SimIncarnation> {
  const { timeline, seed, r, w, partitions, memtableBytes, onDamage, onFatal } = deps;
  const { disk, nodeId } = host.image;
  // Refuse another node's directory, as the real server does by checking the identity record.
  if (nodeId !== host.id) throw new Error(`the directory belongs to node ${nodeId}`);
  // The reserve is four memtables. Deletes may use half of it, and transfers leave six memtables free.
  disk.freeBytes = async (directory) => {
    const free = await MemoryDisk.prototype.freeBytes.call(disk, directory);
    if (host.diskState.isBelowReserve) return Math.min(free, 3 * memtableBytes);
    return host.diskState.isLowOnSpace ? Math.min(free, 6 * memtableBytes) : free;
  };
  const engineClock = new EngineClock(timeline, host.clock);
  if (deps.selfHealing) engineClock.enableBackgroundTimers();
  const healer = deps.selfHealing ? new Healer({ warn() {}, error() {} }) : undefined;
  // Most simulated nodes never shut down: they crash, or the simulation ends.
  const engine = abandon(
    await openDatabase(disk, engineClock, memtableBytes, healer, deps.durability),
  );
  if (healer !== undefined) await healer.recover(engine);
  let actorCount = 0;
  const newActor = (): string => actorOf(engineClock.now(), deps.incarnation, ++actorCount);
  const options = {
    engine,
    clock: engineClock,
    partitions,
    newActor,
    onDamage,
    onFatal,
    sleep: (ms: number) => engineClock.sleep(ms),
    idleSleep: (ms: number) => engineClock.sleep(ms),
    summaryStoreBytesMin: 0,
    // A sole member's directory is used by `open`, and in every third run by a server.
    mayOmitHeaders: deps.incarnation % 3 !== 2,
    // Two nodes in three offer transfers in key order, whatever their size.
    keyOrderTransferBytesMin: host.id % 3 === 0 ? Number.POSITIVE_INFINITY : 0,
    changeLogBytes: deps.changeLogBytes,
    // Odd nodes treat every record as large, and keep its metadata on disk. Even nodes rewrite
    // every record, as release 0.3.0 does. Their Merkle trees must agree.
    rewrittenValueBytesMax: host.id % 2 === 1 ? 0 : Number.POSITIVE_INFINITY,
    checkpoint: async (name: string) => {
      const ring = node.ring.state;
      const path = `/checkpoint-${name}`;
      if (disk.existsSync(path))
        throw new ClusterError("CHECKPOINT_EXISTS", `${path} already exists`);
      const fail = (cause: unknown): never => {
        throw new ClusterError("IO", `cannot create checkpoint ${path}`, { cause, applied: "no" });
      };
      const pinned = await pinEngineCheckpoint(engine).catch(fail);
      const write = async (hold: number | undefined) => {
        const files = await takeCheckpoint(disk, pinned, path).catch(fail);
        deps.checkpoints.push({ name, node: host.id, ring, files, hold });
        return { path: name, bytes: 0 };
      };
      return { write, release: pinned.release };
    },
  };
  const healing = {
    scrub: { scrubBytesPerSecond: 1 << 20, scrubIntervalMs: 2_000 },
    onDataRemoved: deps.onDataRemoved,
    refillState: (partition: Partition) => node.refillState(partition),
  };
  const opening =
    healer?.open({ ...options, ...healing }).then(() => healer) ?? Store.open(options);
  const store = await opening.catch(async (error: unknown) => {
    await engine.close();
    throw error;
  });
  const saved = await run(store, { kind: "load-meta", name: "ring" });
  if (saved.kind === "failed") throw new Error(`the ring cannot be read: ${saved.message}`);
  const bytes = saved.kind === "meta" ? saved.bytes : undefined;
  const storedRing = bytes === undefined ? undefined : decodeRing(bytes);
  if (storedRing === undefined) {
    await run(store, { kind: "save-meta", name: "ring", bytes: encodeRing(deps.ring) });
  }
  const clock = new NodeClock(
    () => host.clock.wall(),
    () => host.clock.elapsed(),
  );
  const started = Math.max(Math.floor(clock.wall()), host.image.started + 1);
  host.image = { disk, nodeId, started };
  const random = seededRandom(seed * 1_000_003 + deps.incarnation);
  const ring = storedRing ?? deps.ring;
  const { gcTuning, quorumTuning } = deps;
  const scriptCache = new ScriptCache();
  const keySampler = new KeySampler(() => clock.now(), seededRandom(seed + deps.incarnation));
  const executor = await Executor.open({
    self: host.id,
    ring,
    store,
    clock,
    random: seededRandom(seed * 1_000_033 + deps.incarnation),
    receiptLimits: {
      receiptsMax: quorumTuning.receiptsMax ?? quorumDefaults.receiptsMax,
      restMs: gcTuning.restMs ?? gcDefaults.restMs,
    },
    batchWorkBytesMax: quorumTuning.batchWorkBytesMax,
    evaluate: (job) => incarnation.evaluate!(job),
    yieldTurn: () =>
      new Promise((resolve) =>
        timeline.after(0.1, () =>
          runEvent(host, incarnation, () => {
            timeline.markAsyncWork();
            resolve();
          }),
        ),
      ),
    isReserved: (key) => node.isReserved(key),
    onWrite: (entries, commit) =>
      commit.onEnd((failure) => failure ?? incarnation.onExecutorCommit?.(entries)),
  });
  const node: Node = new Node({
    executor,
    self: host.id,
    started,
    ring,
    random,
    r,
    w,
    gcTuning,
    quorumTuning,
    scriptCache,
    keySampler,
    ...deps.slowRequests,
  });
  const eventLoop = new EventLoop(timeline, deps.cpuMsPerKey, (action) =>
    whenRunning(host, action),
  );
  host.diskState.eventLoop = eventLoop;
  const incarnation: SimIncarnation = {
    node,
    executor,
    store,
    engine,
    engineClock,
    eventLoop,
    clock,
    scriptCache,
    keySampler,
    pendingReplies: new Map(),
  };
  return incarnation;
}

/** Defers `action` while the host's process is paused. */
export function whenRunning(host: Host, action: () => void): void {
  if (host.backlog === undefined) action();
  else host.backlog.push(() => whenRunning(host, action));
}

/** Runs `action` as an event of the process, or drops it if the process ends first. */
export function runEvent(host: Host, incarnation: SimIncarnation, action: () => void): void {
  if (host.incarnation !== incarnation) return;
  whenRunning(host, () =>
    incarnation.eventLoop.run(() => {
      if (host.incarnation === incarnation) action();
    }),
  );
}

/** Moves the checkpoint off the disk, as an operator should. */
async function takeCheckpoint(disk: MemoryDisk, pinned: PinnedCheckpoint, path: string) {
  disk.makeDirectorySync(path);
  await pinned.write(path);
  const files = disk.listSync(path).map((file) => [file, disk.bytesOf(`${path}/${file}`)] as const);
  for (const [file] of files) disk.removeSync(`${path}/${file}`);
  return new Map(files);
}

/** An event from the server layer. The driver adds `now` from the receiving node's clock. */
export type UntimedEvent =
  Exclude<
    Event,
    {
      kind:
        | "tick"
        | "flush"
        | "stored"
        | "evaluated"
        | "executed"
        | "commit-started"
        | "commit-ended";
    }
  > extends infer Each
    ? Each extends Event
      ? Omit<Each, "now">
      : never
    : never;

function run(store: Store | Healer, work: StoreWork): Promise<StoreOutcome> {
  return new Promise((resolve) => store.run(work, resolve));
}

/** Builds a unique, deterministic actor ID. Counters replace the random part of a real actor ID. */
function actorOf(now: number, incarnation: number, actorCount: number): string {
  const time = now.toString(16).padStart(11, "0").slice(-10);
  return time + (incarnation * 4096 + actorCount).toString(16).padStart(6, "0");
}
