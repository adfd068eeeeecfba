/**
 * What a caller may choose, checked at the door, and the constants behind it. Tests pass other
 * constants (blocks of 256 bytes, a cache of one byte) through `Tuning`; users cannot.
 */
import type {
  Codec,
  Compression,
  Durability,
  EngineOptions,
  PutOptions,
  Range,
  ReadOptions,
  ScanOptions,
  WriteOptions,
} from "./api.ts";
import {
  cacheBytesMax,
  memtableBytesMax,
  memtableBytesMin,
  openFilesMax,
  openFilesMin,
} from "./base/limits.ts";
import { describeType } from "./base/text.ts";
import { EngineError } from "./errors.ts";

export interface LevelLimits {
  /** Tables at level 0 that start a compaction; slow writes down; nearly stop them. */
  readonly l0Trigger: number;
  readonly l0SlowAt: number;
  readonly l0StopAt: number;
  /** Size of level 1; each deeper one is `growth` times the one above. */
  readonly baseBytes: number;
  readonly growth: number;
  /** Size of the tables written. */
  readonly tableBytes: number;
}

export interface Settings {
  readonly createIfMissing: boolean;
  readonly errorIfExists: boolean;
  readonly readOnly: boolean;
  readonly durability: Durability;
  readonly memtableBytes: number;
  readonly cacheBytes: number;
  readonly maxOpenFiles: number;
  readonly compression: "auto" | readonly Codec[];
  readonly workers: boolean;
  readonly tuning: Tuning;
}

export interface Tuning {
  readonly blockBytes: number;
  readonly limits: LevelLimits;
  /** Full memtables that may wait for their flush before writes have to wait. */
  readonly sealedMax: number;
  /** Quiet time after which tables of level 0 are merged although they are few. */
  readonly idleMs: number;
  /** Below this much free space on the disk, writes are refused. */
  readonly reserveBytes: number;
  /** A manifest that is longer than this may be replaced by a fresh one. */
  readonly manifestRollBytes: number;
}

const names: Readonly<Record<keyof EngineOptions, true>> = {
  createIfMissing: true,
  errorIfExists: true,
  readOnly: true,
  durability: true,
  memtableBytes: true,
  cacheBytes: true,
  maxOpenFiles: true,
  compression: true,
  workers: true,
};
const codecs: readonly Codec[] = ["none", "values", "deflate"];
const defaultOpenFiles = 1000;
const defaultMemtableBytes = 16 << 20;
/**
 * It holds a million entries of 16 and 100 bytes, and with it 10 million are loaded and read in
 * less than 400 MiB, Node's own 60 among them.
 */
const defaultCacheBytes = 104 << 20;

function defaultTuning(memtableBytes: number): Tuning {
  return {
    blockBytes: 4096,
    limits: {
      // Against 4, by the time that level 0 was empty again, 4 million random puts were written 3.2
      // times instead of 3.8, and 2 million 3.2 instead of 3.4.
      l0Trigger: 8,
      l0SlowAt: 16,
      l0StopAt: 32,
      // Against half of it, loads of 3 to 20 million random puts merge 2.8 entries a put instead of
      // 3.1, and a third less behind the last one (the plans of pick.ts, played through).
      baseBytes: 16 * memtableBytes,
      growth: 10,
      tableBytes: 32 << 20,
    },
    sealedMax: 2,
    idleMs: 100,
    reserveBytes: Math.min(64 << 20, 4 * memtableBytes),
    manifestRollBytes: 1 << 20,
  };
}

/** Fills in defaults; throws OPTION_INVALID naming the option, the value and what is allowed. */
export function settingsOf(
  options: EngineOptions,
  machine: { readonly memoryBytes: number },
  tuning?: Partial<Tuning>,
): Settings {
  if (typeof options !== "object" || options === null) {
    throw new TypeError(`options must be an object, got ${describeType(options)}`);
  }
  refuseUnknown(options, names);
  const memtableBytes = integer("memtableBytes", options.memtableBytes, defaultMemtableBytes, {
    min: memtableBytesMin,
    max: memtableBytesMax,
  });
  const eighth = Math.floor(machine.memoryBytes / 8);
  const cacheBytes = integer(
    "cacheBytes",
    options.cacheBytes,
    Math.min(defaultCacheBytes, eighth),
    { min: 0, max: cacheBytesMax },
  );
  const readOnly = flag("readOnly", options.readOnly, false);
  return {
    createIfMissing: flag("createIfMissing", options.createIfMissing, true) && !readOnly,
    errorIfExists: flag("errorIfExists", options.errorIfExists, false),
    readOnly,
    durability: oneOf("durability", options.durability ?? "os", ["os", "interval", "sync"]),
    memtableBytes,
    cacheBytes,
    maxOpenFiles: integer("maxOpenFiles", options.maxOpenFiles, defaultOpenFiles, {
      min: openFilesMin,
      max: openFilesMax,
    }),
    compression: compressionOf(options.compression ?? "auto"),
    workers: flag("workers", options.workers, true),
    tuning: { ...defaultTuning(memtableBytes), ...tuning },
  };
}

/**
 * The codec for new tables of that level in a database of so many bytes, were none compressed.
 * What fits the cache is read from memory and stays as it is; of what does not, the cache holds
 * more when it is packed.
 */
export function codecAt(
  { compression, cacheBytes }: Settings,
  level: number,
  databaseBytes: number,
): Codec {
  if (compression === "auto") return databaseBytes > cacheBytes ? "values" : "none";
  return compression[Math.min(level, compression.length - 1)] ?? "none";
}

function compressionOf(choice: Compression): "auto" | readonly Codec[] {
  if (choice === "auto") return choice;
  const levels: readonly unknown[] = typeof choice === "string" ? [choice] : choice;
  if (!Array.isArray(levels) || levels.length === 0) {
    const rule = `must be "auto", ${codecs.join(", ")} or one of these per level`;
    throw invalid("compression", choice, rule);
  }
  return levels.map((level) => oneOf("compression", level, codecs));
}

function integer(
  name: string,
  value: number | undefined,
  otherwise: number,
  bounds: { readonly min: number; readonly max: number },
): number {
  if (value === undefined) return otherwise;
  if (Number.isInteger(value) && value >= bounds.min && value <= bounds.max) return value;
  throw invalid(name, value, `must be a whole number from ${bounds.min} to ${bounds.max}`);
}

function flag(name: string, value: boolean | undefined, otherwise: boolean): boolean {
  if (value === undefined) return otherwise;
  if (typeof value === "boolean") return value;
  throw invalid(name, value, "must be true or false");
}

function oneOf<T extends string>(name: string, value: unknown, allowed: readonly T[]): T {
  const match = allowed.find((choice) => choice === value);
  if (match !== undefined) return match;
  throw invalid(name, value, `must be one of ${allowed.join(", ")}`);
}

function invalid(name: string, value: unknown, rule: string): EngineError {
  const shown = typeof value === "string" ? JSON.stringify(value) : String(value);
  return new EngineError("OPTION_INVALID", `option ${name} ${rule}, got ${shown.slice(0, 64)}`);
}

/**
 * Options of calls, by name: one that is misspelt would be ignored, and a scan then go through the
 * whole database. `for … in` makes no objects, so that puts with options can afford it.
 */
type NamesOf<T> = Readonly<Record<keyof T, true>>;

export const readNames: NamesOf<ReadOptions> = { snapshot: true };
export const writeNames: NamesOf<WriteOptions> = { sync: true, frees: true };
export const putNames: NamesOf<PutOptions> = { ...writeNames, ttlMs: true };
export const rangeNames: NamesOf<Range> = { gt: true, gte: true, lt: true, lte: true };
export const scanNames: NamesOf<ScanOptions> = {
  ...rangeNames,
  ...readNames,
  reverse: true,
  limit: true,
  values: true,
  expiries: true,
  patient: true,
};

/** Throws OPTION_INVALID for the first option that has none of these names. */
export function refuseUnknown(options: object, names: Readonly<Record<string, true>>): void {
  for (const name in options) {
    if (names[name] === true) continue;
    const known = Object.keys(names).join(", ");
    throw new EngineError("OPTION_INVALID", `there is no option ${name}; there are ${known}`);
  }
}
