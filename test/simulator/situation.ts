/**
 * Derives a run's situation from its seed: the cluster, and the operations, membership changes and
 * faults that it uses. Each seed enables only some of them (swarm testing), because a common one
 * can hide a rare one. For example, frequent reads repair the replicas that a leave would expose.
 */
import type { NodeId } from "../../src/model/base/ids.ts";
import { protocolVersionMax, protocolVersionMin } from "../../src/model/base/protocol-version.ts";
import type { Random } from "../../src/model/base/random.ts";
import type { CallMix } from "./client/caller.ts";
import type { LoadPlan } from "./client/fixed-rate-load.ts";
import { operationNames } from "./client/operations.ts";
import type { BurstPlan } from "./client/workload.ts";
import { changeNames, faultNames } from "./faults/catalog.ts";
import { lastingFaultNames } from "./faults/lasting.ts";
import { dataCentres } from "./faults/membership.ts";
import { randomStream } from "./faults/schedule.ts";
import type { SimClusterOptions } from "./harness/cluster-options.ts";
import { type BucketKind, bucketKinds } from "./model/history.ts";

/** Overrides the choices of the seed. */
export interface RunOptions {
  readonly seed: number;
  /** The initial number of nodes. */
  readonly nodes?: number | undefined;
  /** Duration of the phase with clients and faults. */
  readonly seconds?: number | undefined;
  /** Makes this fault, or "burst", the run's only one. It lasts for the steady phase. */
  readonly lasting?: string | undefined;
  readonly clients?: number | undefined;
  /** Uses only consistent buckets. */
  readonly consistent?: boolean | undefined;
  /** Starts with the cluster that `open` creates: one member, n = 3 and consistent buckets. */
  readonly sole?: boolean | undefined;
  /** Whether most buckets are row buckets.  */
  readonly rows?: boolean | undefined;
  /** The cluster protocol at the start. A run that starts at the previous one switches during its calls. */
  readonly protocol?: number | undefined;
  /** Days without requests between convergence and the final checks. */
  readonly idleDays?: number | undefined;
  /** Names of operations, membership changes and faults to enable or disable. */
  readonly with?: readonly string[] | undefined;
  readonly without?: readonly string[] | undefined;
  /** The only events to inject, each a kind and a sequence number, such as `crash 3`. */
  readonly script?: readonly string[] | undefined;
  /** Stops after this many events and keeps the last trace lines. */
  readonly eventsMax?: number | undefined;
}

export interface Situation extends CallMix {
  readonly cluster: SimClusterOptions;
  /**
   * In a run that starts at the previous protocol, the time from the first call until the nodes report
   * the newest protocol. The cluster then switches as soon as every member is reachable.
   */
  readonly switchAfterMs: number | undefined;
  readonly seconds: number;
  /** The phase after `seconds`, in which a majority is healthy and the other faults stay. May be 0. */
  readonly steadySeconds: number;
  /** Whether the only fault is `focus`, or the load's burst, and begins with the steady phase. */
  readonly hasLastingFault: boolean;
  /** Multiplies the pauses between calls, so that a long run costs no more CPU time. */
  readonly pauseFactor: number;
  /** Whether the calls end with the lasting fault, so that none updates the node that returns. */
  readonly idlesAfterFault: boolean;
  /** Whether the opener of a sole member also runs the rounds of client/sole-rounds.ts. */
  readonly hasSoleRounds: boolean;
  readonly load: LoadPlan | undefined;
  /** For the operation "call-burst". */
  readonly burst: BurstPlan;
  readonly faults: readonly string[];
  readonly idleDays: number;
  readonly clients: number;
  /** How far the clients' wall clock is ahead. */
  readonly clientClockMs: number;
  readonly gc: keyof typeof gcTunings;
  readonly operations: readonly string[];
  readonly changes: readonly string[];
  /** The fault that every operation meets in this run. */
  readonly focus: string | undefined;
  /** Divides the interval between two events of a kind. */
  readonly pace: number;
  /** Whether each change begins just after a fault begins or ends, before any repair. */
  readonly changesFollowFaults: boolean;
  /** Whether the callers start their calls at the same instants, so that the calls overlap. */
  readonly isLockstep: boolean;
  /** Whether writes have a timeout of 15 s, with which consistent ones must outlast a failover. */
  readonly isPatient: boolean;
  /** The one-way delay between data centres is up to this long. */
  readonly crossDcMsMax: number;
  /** Whether faults may destroy every acknowledged copy of a write. */
  readonly allowsDataLoss: boolean;
}

export const gcTunings = {
  default: {},
  /** Collects some tombstones during a run, but only after the last retry of their write. */
  frequent: { intervalMs: 2_000, retryMs: 500, restMs: 6_000, looseAgainMs: 300 },
  /** Collects tombstones while requests are in flight, which only consistent keys tolerate. */
  eager: {
    intervalMs: 500,
    retryMs: 300,
    surveyMs: 250,
    skewMs: 200,
    restMs: 1_000,
    answerMs: 1_500,
    looseAgainMs: 200,
  },
} as const;

/** Under these faults the model still requires progress. */
const mildFaults = ["outage", "pause", "request-delay", "disk-reserve", "clock-skew", "dc-outage"];
/**
 * These deliver a frame twice, which TCP does not. A replica with a full disk could then store the
 * second copy of a write that it had refused, so no run has both.
 */
const repeatingFaults = ["repeat", "echo", "replay", "storm"];
/**
 * These seldom take effect in a mix: a run may lose only one disk, or they need a crashed node. Each
 * has seeds of its own, with the listed faults and every operation.
 */
const rareFaults: Readonly<Record<string, readonly string[]>> = {
  "disk-old": [],
  "restore-node": [],
  "disk-rot": [],
  "disk-misdirected": [],
  lose: [],
  remove: ["lose"],
  "cut-remove": [],
  "writer-cut": [],
  storm: [],
  "slow-receiver": [],
  replay: ["crash"],
  "disk-foreign": ["crash"],
};
/** A sole member meets these faults more often than the others. Most of them leave it running. */
const soleFaults = [
  "blackout",
  "blackout",
  "clean-restart",
  "crash",
  "outage",
  "disk-full",
  "disk-reserve",
  "disk-error",
  "disk-slow",
  "clock-leap",
];
/** A sole member stays alone, grows, or grows and becomes a sole member again. */
const soleChanges = [[], [], ["join"], ["join", "leave"], ["join", "shrink"], ["join", "abort"]];
/** These operations use an ordinary bucket of their own. */
const ordinaryOnly = [
  "contexts",
  "equal-results",
  "call-order",
  "session",
  "last-write",
  "counter-model",
  "map-model",
  "crossed-patches",
  "aborted-writes",
  "long-runs",
  "owner-sets",
  "watched-new-keys",
];
export const lastingNames = [...lastingFaultNames, "burst"];
type Shape = { nodes?: number; n?: number; dcs?: number };
const lastingShapes: Shape[] = [
  ...Array(7).fill({}),
  { nodes: 5 },
  { nodes: 5, n: 5 },
  { nodes: 6, dcs: 2 },
];
/** A few callers cannot reach the default limit. */
const smallBacklog = { replicaBacklogMax: 2 };
/** The default wait of 250 ms is within the latency bound, so the model would accept a needless one. */
const longBackPressure = { ...smallBacklog, backPressureMsMax: 1_000 };
/** A high cost lets few calls, and so little real time, keep the nodes busy for seconds. */
const overload = { calls: 1_500, cpuMsPerKey: 2 };
const hourMs = 3_600_000;

export function chooseSituation(options: RunOptions): Situation {
  const { seed, without = [] } = options;
  // Each choice has its own random stream, so that overriding one does not change the others.
  const stream = (name: string): Random => randomStream(seed, `situation ${name}`);
  const pick = <T>(name: string, choices: readonly T[]): T =>
    choices[stream(name).below(choices.length)]!;
  const subset = (names: readonly string[], percent: number): string[] =>
    names.filter((name) => stream(name).below(100) < percent);
  const override = (all: readonly string[], chosen: readonly string[]): string[] =>
    all.filter(
      (name) => (chosen.includes(name) || options.with?.includes(name)) && !without.includes(name),
    );

  const isRare = options.lasting === undefined && !options.sole && stream("rare").below(8) === 0;
  const mayBeSole = !isRare && !options.lasting && !options.nodes && options.consistent !== false;
  const isSole = options.sole ?? (mayBeSole && stream("sole").below(7) === 0);
  const mayLast = !isRare && !isSole && stream("lasting").below(2) === 0;
  const lasting = options.lasting ?? (mayLast ? pick("lasting fault", lastingNames) : undefined);
  const hasBurst = lasting === "burst";
  const hasLoad =
    hasBurst ||
    lasting === "link-limit" ||
    (lasting !== undefined && stream("load").below(6) === 0);
  const focus = isRare ? pick("focus", Object.keys(rareFaults)) : undefined;
  const isConsistent =
    options.consistent ?? (isSole || (!focus && pick("consistent", [true, false, false, false])));
  const kinds = bucketKinds.filter(
    (kind) => !isConsistent || ["consistent", "redis"].includes(kind),
  );
  const buckets = [
    ...new Set([pick("bucket", kinds), ...subset(kinds, focus ? 70 : 25)]),
  ] as BucketKind[];
  const mild = [pick("mild fault", ["outage", "outage", ...mildFaults]), ...subset(mildFaults, 15)];
  const some = [...mild, ...subset(faultNames, 12)];
  const selfHealing = pick("healing", [true, false, false]);
  const local = [
    pick("sole fault", soleFaults),
    ...subset([...new Set(soleFaults)], 20),
    ...subset(["join-crash"], 30),
    ...(selfHealing && pick("sole rot", [true, false]) ? ["disk-rot"] : []),
  ];
  const mixes = isSole
    ? [[], local, local, local, local, local, [...local, ...some]]
    : [[], [], mild, mild, mild, some, some, subset(faultNames, 50)];
  const planned = focus
    ? [focus, ...rareFaults[focus]!]
    : lasting
      ? [lasting]
      : pick("faults", mixes);
  const chosen = override(faultNames, planned);
  const mayFill = chosen.includes("disk-full") || chosen.includes("disk-reserve");
  const faults = chosen.filter((name) => !mayFill || !repeatingFaults.includes(name));

  // Most faults are in few seeds, and would otherwise never meet the rare operations.
  const usesAllOperations = focus !== undefined || planned.length > faultNames.length / 3;
  // Transfers, snapshots and logs create a consistent bucket, and some runs must have none.
  const hasConsistent = buckets.includes("consistent") || buckets.includes("redis");
  const hasOverload = !hasLoad && stream("overload").below(10) === 0;
  const operations = override(operationNames, [
    "row-read",
    pick("write", ["set", "set", "set", "increment", "modify", "setMany"]),
    ...subset(operationNames, usesAllOperations ? 100 : pick("operations", [10, 25, 50])),
    ...(hasOverload ? ["call-burst"] : []),
    ...(isSole ? ["get", pick("sole transaction", ["atomic", "transfer"])] : []),
    ...(isSole && pick("sole clear", [true, true, true, false]) ? ["clear"] : []),
    ...(isSole && pick("sole listings", [true, true, false]) ? ["moved-keys"] : []),
    ...subset(["increment", "patch", "drop-bucket", "atomic"], 50),
    ...subset(["transaction", "log"], 40),
  ])
    .filter((name) =>
      ["transfer", "snapshot", "log"].includes(name)
        ? hasConsistent
        : !isConsistent || !ordinaryOnly.includes(name),
    )
    .filter((name) => name !== "moved-keys" || (isSole && hasConsistent))
    // A backup would copy the large values, or the keys of the burst, several times a second.
    .filter((name) => !(hasLoad || hasOverload) || name !== "backup");
  const changePercent = hasBurst ? 0 : pick("changes", lasting ? [0, 0, 15] : [0, 15, 30, 30, 60]);
  const changes = override(
    changeNames,
    isSole ? pick("sole changes", soleChanges) : subset(changeNames, changePercent),
  );

  // The model requires most of a cluster that keeps its quorums without one node.
  const isUsual =
    isSole ||
    focus !== undefined ||
    lasting !== undefined ||
    pick("usual cluster", [true, false, false, false]);
  // Some lasting faults meet five owners, or two data centres.
  // Five nodes are the fewest whose voters keep a quorum without a majority of a key's owners.
  const usualShape: Shape = isSole ? { nodes: 1 } : focus === "cut-remove" ? { nodes: 5 } : {};
  const shape = lasting && !hasLoad ? pick("shape", lastingShapes) : usualShape;
  const size = pick("nodes", isUsual ? [3, 3, 4] : [1, 1, 2, 2, 2, 3, 3, 4, 4, 5, 6, 7, 8]);
  const nodes = options.nodes ?? shape.nodes ?? size;
  const n = isUsual ? (shape.n ?? 3) : pick("n", [1, 2, 3, 3, 3, 4, 5]);
  const dcs = isUsual ? (shape.dcs ?? 1) : pick("dcs", [1, 2, 2, 3]);
  const racks = pick("racks", [1, 1, 2, 3, 3, 4]);
  const firstDc = stream("first dc").below(dataCentres.length);
  const gc = pick<Situation["gc"]>("gc", ["default", isConsistent ? "eager" : "frequent"]);
  // A cancellation needs a timeout of at most half of `restMs`, and no evicted receipt.
  const receipts = pick("receipts", ["usual", "usual", "patient", "patient", "patient", "few"]);
  const isPatient = receipts === "patient" && gc === "default" && hasConsistent;
  const hasSteadyPhase = faults.length > 0 && n >= 3 && nodes >= 3 * dcs;
  const quorum = (n >> 1) + 1;
  const durability = pick("durability", ["sync", "sync", "sync", "os"] as const);
  // With "os", slow syncs first show in a write stall, at any time. Results then rightly wait.
  const slowSyncTuning = durability === "sync" ? longBackPressure : smallBacklog;
  const seconds =
    options.seconds ??
    (lasting
      ? 1
      : pick("seconds", hasSteadyPhase && !focus?.endsWith("remove") ? [4, 6] : [6, 8, 12]));
  const steadySeconds = lasting ? 16 : hasSteadyPhase ? 12 : 0;
  // A single node switches as soon as it starts. One in seven of the others is one seed in eight.
  const startsAtPrevious = nodes > 1 && stream("previous protocol").below(7) === 0;
  const protocol = options.protocol ?? (startsAtPrevious ? protocolVersionMin : protocolVersionMax);
  const switchAfterMs = stream("switch time").below((seconds + steadySeconds) * 1_000 + 1);
  const hasRows = options.rows ?? stream("rows").below(7) < 4;
  return {
    switchAfterMs: protocol === protocolVersionMax ? undefined : switchAfterMs,
    cluster: {
      seed,
      protocol,
      nodes,
      n,
      r: quorum,
      w: quorum,
      dcOf: (id: NodeId) => dataCentres[(firstDc + ((id - 1) % dcs)) % dataCentres.length]!,
      rackOf: (index) => `r${1 + stream(`rack ${index}`).below(racks)}`,
      partitions: pick("partitions", [2, 2, 4, 8]),
      groupsFirstOwners: pick("first owners", [true, false]),
      diskMsMax: pick("disk", [1, 5, 20]),
      cpuMsPerKey: hasOverload ? overload.cpuMsPerKey : pick("cpu", [0.02, 0.1, 0.5]),
      memtableBytes: lasting ? 256 << 10 : pick("memtable", [8 << 10, 16 << 10, 64 << 10]),
      durability,
      selfHealing,
      gcTuning: gcTunings[gc],
      changeLogBytes: pick("change log", [4 * 64, 16 * 64, 64 << 10]),
      quorumTuning: {
        ...pick(
          "backlog",
          lasting === "sync-delay" ? [{}, slowSyncTuning] : [{}, {}, {}, smallBacklog],
        ),
        ...(receipts === "few" && { receiptsMax: 2 }),
        // A batch then ends after two or three updates of small values.
        ...pick("batch-work", [{}, {}, {}, { batchWorkBytesMax: 66 << 10 }]),
        // Anti-entropy then needs several pages for a few keys.
        ...pick("digest-page", lasting || hasOverload ? [{}] : [{}, { digestsPerPageMax: 2 }]),
        // Another process then needs several pages for a few keys.
        ...(operations.includes("moved-keys") && { viewPageKeysMax: 2 }),
      },
    },
    seconds,
    steadySeconds,
    idlesAfterFault:
      lasting !== undefined && hasConsistent && stream("idle after fault").below(3) === 0,
    pauseFactor: lasting ? 3 : hasSteadyPhase ? 2 : 1,
    hasLastingFault: lasting !== undefined,
    hasSoleRounds: isSole && stream("sole rounds").below(5) > 0,
    load: hasLoad
      ? {
          kind: isConsistent || pick("load bucket", [true, false]) ? "consistent" : "lww",
          valueBytes: pick("value size", [16, 16, 16, 16, 32, 100]) << 10,
          hasBurst,
        }
      : undefined,
    burst: {
      calls: hasOverload ? overload.calls : 150,
      clients: pick("burst clients", [1, 1, 3]),
      isConsistent: ["consistent", "redis"].includes(pick("burst bucket", buckets)),
      timeoutMs: pick("burst timeout", [undefined, undefined, 2_000]),
      afterMs: stream("burst start").below(
        1 + 700 * (seconds + pick("burst phase", [0, steadySeconds])),
      ),
    },
    usesDefaultTimeout: pick("default timeout", [true, false]),
    isPatient,
    impatientPercent: faults.length === 0 || lasting ? 0 : pick("impatience", [5, 25]),
    idleDays: options.idleDays ?? (gc === "default" && stream("idle").below(100) === 0 ? 1 : 0),
    clients: options.clients ?? pick("clients", [2, 2, 3]),
    clientClockMs: faults.includes("clock-skew")
      ? pick("client clock", [0, 0, -3_000, 8_000, -hourMs, hourMs])
      : 0,
    newKeyPercent: pick("new keys", [2, 10, 50, 90]),
    ttlPercent: pick("ttl", isSole ? [0, 25, 75] : [0, 0, 25]),
    gc,
    buckets,
    allowsOrdinary: gc !== "eager",
    hasRows,
    operations: operations.filter((name) => hasRows || name !== "row-read"),
    changes,
    faults,
    focus: focus ?? lasting,
    pace: focus ? 3 : lasting ? 1 : pick("pace", [1, 2, 3]),
    changesFollowFaults: pick("order", [true, true, false]),
    isLockstep: pick("lockstep", [true, false]),
    crossDcMsMax: pick("distance", [40, 40, 120]),
    allowsDataLoss: stream("data loss").below(20) === 0,
  };
}

export function describeSituation({ cluster, buckets, gc, ...rest }: Situation): string {
  const { nodes, n, partitions, durability, dcOf = () => "" } = cluster;
  const dcs = Array.from({ length: nodes }, (_, i) => dcOf(i + 1));
  return [
    `nodes in ${dcs.join(" ")}, n=${n}, ${partitions} partitions, durability ${durability}, ${gc} GC, syncs of up to ${cluster.diskMsMax} ms, ${cluster.cpuMsPerKey} ms of CPU time per key`,
    `protocol ${cluster.protocol}${rest.switchAfterMs === undefined ? "" : `, which may switch after ${rest.switchAfterMs} ms`}`,
    `buckets: ${buckets.join(" ")}${rest.hasRows ? ", mostly with rows" : ""}; clients' clock: ${rest.clientClockMs} ms`,
    `operations: ${rest.operations.join(" ")}`,
    ...(rest.load ? [`load: ${JSON.stringify(rest.load)}`] : []),
    ...(rest.operations.includes("call-burst") ? [`burst: ${JSON.stringify(rest.burst)}`] : []),
    `changes: ${rest.changes.join(" ")}`,
    `faults: ${rest.faults.join(" ")}${rest.allowsDataLoss ? "; data loss allowed" : ""}`,
  ].join("\n");
}
