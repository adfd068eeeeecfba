/**
 * Definitions of the db_bench and YCSB workloads. A `fill` plan runs one workload on an empty
 * database. `stored` and `ycsb` plans preload the database and then run their workloads in order.
 * Preloading is not timed.
 */

/**
 * The failure that a workload's writes survive: "os" means a process crash, and "power cut" means a
 * power loss. Read-only workloads use "read".
 */
type DurabilityClass = "os" | "power cut" | "read";

export type PlanKind = "fill" | "stored" | "ycsb";

export type WorkloadOperation =
  | "batch"
  | "put"
  | "putDurable"
  | "get"
  | "getSync"
  | "getMany"
  | "missing"
  | "missingPastEnd"
  | "scan"
  | "seek"
  | "seekMissing"
  | "delete"
  | "queue"
  | "mix";

export type KeyOrder = "sequential" | "shuffled" | "random";

/** The percentage of each operation in a YCSB workload. */
export interface YcsbMix {
  readonly read: number;
  readonly update: number;
  readonly insert: number;
  readonly scan: number;
  readonly readModifyWrite: number;
  /** Whether reads favour recently inserted keys. */
  readonly latest: boolean;
}

export interface Workload {
  readonly name: string;
  /** Description of the workload. */
  readonly what: string;
  /** "fill" workloads start on an empty database; "stored" and "ycsb" on a preloaded one. */
  readonly plan: PlanKind;
  readonly operation: WorkloadOperation;
  /** Whether the workload runs only with one caller. */
  readonly isSingleCaller: boolean;
  readonly durability: DurabilityClass;
  readonly order: KeyOrder;
  readonly entriesPerOperation: number;
  /** Number of entries that the workload accesses, as a fraction of the data set's key count. */
  readonly share: number;
  readonly reverse: boolean;
  /** Whether a read workload runs unmeasured first, to warm the caches and the JIT compiler. */
  readonly warmsUp: boolean;
  readonly mix?: YcsbMix;
}

export const entriesPerBatch = 1000;
export const keysPerGetMany = 100;
/** Maximum scan length in YCSB E. */
export const scanEntriesMax = 100;

const workloadDefaults = {
  isSingleCaller: false,
  entriesPerOperation: 1,
  share: 1,
  reverse: false,
  warmsUp: true,
};

const fillDefaults = {
  ...workloadDefaults,
  plan: "fill",
  durability: "os",
  order: "shuffled",
} as const;
const read = { ...workloadDefaults, plan: "stored", durability: "read", order: "random" } as const;
const updateDefaults = {
  ...workloadDefaults,
  plan: "stored",
  durability: "os",
  order: "random",
} as const;

const noMix: YcsbMix = {
  read: 0,
  update: 0,
  insert: 0,
  scan: 0,
  readModifyWrite: 0,
  latest: false,
};

/** All workloads, in execution order. db_bench reads run before the overwrites and deletes. */
export const workloads: readonly Workload[] = [
  {
    ...fillDefaults,
    name: "fillbatch",
    what: "batches of 1,000 puts, each key once, in random order",
    operation: "batch",
    isSingleCaller: true,
    entriesPerOperation: entriesPerBatch,
  },
  {
    ...fillDefaults,
    name: "fillseq",
    what: "puts in key order",
    operation: "put",
    order: "sequential",
  },
  {
    ...fillDefaults,
    name: "fillrandom",
    what: "puts, each key once, in random order",
    operation: "put",
  },
  {
    ...fillDefaults,
    name: "fillsync",
    what: "puts that survive a power cut, in random order",
    operation: "putDurable",
    durability: "power cut",
    share: 0.05,
  },
  {
    ...fillDefaults,
    name: "queue",
    what: "put the next key, read the first entry, delete it; counted in jobs",
    operation: "queue",
    order: "sequential",
    isSingleCaller: true,
  },
  // Keep this workload before all other reads, which would warm the caches.
  {
    ...read,
    name: "readfirst",
    what: "the first awaited gets after a random load, without warm-up",
    operation: "get",
    isSingleCaller: true,
    share: 0.1,
    warmsUp: false,
  },
  { ...read, name: "readrandom", what: "awaited gets of present keys", operation: "get" },
  {
    ...read,
    name: "getsync",
    what: "synchronous gets",
    operation: "getSync",
    isSingleCaller: true,
  },
  {
    ...read,
    name: "readmissing",
    what: "awaited gets of keys that are absent, between present ones",
    operation: "missing",
  },
  {
    ...read,
    name: "readpastend",
    what: "awaited gets of keys that are absent, after the last key",
    operation: "missingPastEnd",
  },
  {
    ...read,
    name: "readmany",
    what: "getMany of 100 keys, counted in keys",
    operation: "getMany",
    isSingleCaller: true,
    entriesPerOperation: keysPerGetMany,
  },
  {
    ...read,
    name: "readseq",
    what: "a full scan, in entries",
    operation: "scan",
    isSingleCaller: true,
  },
  {
    ...read,
    name: "readreverse",
    what: "a full scan from the end, in entries",
    operation: "scan",
    isSingleCaller: true,
    reverse: true,
  },
  {
    ...read,
    name: "seekrandom",
    what: "open a scan at a random key, read one entry, close",
    operation: "seek",
    share: 0.1,
  },
  {
    ...read,
    name: "seekmissing",
    what: "like seekrandom, but the scan starts between two keys",
    operation: "seekMissing",
    isSingleCaller: true,
    share: 0.1,
  },
  { ...updateDefaults, name: "overwrite", what: "puts of random present keys", operation: "put" },
  { ...updateDefaults, name: "deleterandom", what: "deletes of random keys", operation: "delete" },
  ycsb("a", "50 % reads, 50 % updates", { read: 50, update: 50 }),
  ycsb("b", "95 % reads, 5 % updates", { read: 95, update: 5 }),
  ycsb("c", "reads only", { read: 100 }),
  ycsb("f", "50 % reads, 50 % read-modify-writes", { read: 50, readModifyWrite: 50 }),
  ycsb("d", "95 % reads of the latest, 5 % inserts", { read: 95, insert: 5, latest: true }),
  ycsb("e", "95 % scans of 1 to 100 entries, 5 % inserts", { scan: 95, insert: 5 }, 0.05),
];

export function getWorkload(name: string): Workload {
  const found = workloads.find((workload) => workload.name === name);
  if (found === undefined) throw new Error(`unknown workload ${name}`);
  return found;
}

function ycsb(letter: string, what: string, mix: Partial<YcsbMix>, share = 1): Workload {
  return {
    ...workloadDefaults,
    name: `ycsb-${letter}`,
    what,
    plan: "ycsb",
    operation: "mix",
    durability: mix.read === 100 ? "read" : "os",
    order: "random",
    share,
    mix: { ...noMix, ...mix },
  };
}
