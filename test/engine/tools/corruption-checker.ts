/**
 * Checks that every read of a corrupted database returns either correct data or an error that names
 * the file and offset.
 */

import { parseFileName } from "../../../native-free-engine/base/file-names.ts";
import type { LsmEngine } from "../../../native-free-engine/engine.ts";
import { type EngineError, isEngineError } from "../../../native-free-engine/errors.ts";
import { verifyDatabase } from "../../../native-free-engine/tools/verify.ts";
import {
  type Contents,
  type LogRecord,
  type Sample,
  sortedPairs,
} from "../../support/corruption-samples.ts";
import { directory, openFrozen } from "../../support/frozen-env.ts";
import type { MemoryDisk } from "../../support/memory-disk/disk.ts";

/** The corrupted contents of one file in a sample database. */
export interface Corruption {
  readonly file: string;
  readonly bytes: Uint8Array;
  /** The corrupted byte range is [from, to). */
  readonly from: number;
  readonly to: number;
}

/**
 * Reads the whole corrupted database and returns the violations. In read-only mode, also checks the
 * result of `verifyDatabase`.
 */
export async function checkCorruption(
  sample: Sample,
  records: readonly LogRecord[],
  corruption: Corruption,
  mode: { readonly readOnly: boolean },
): Promise<readonly string[]> {
  const disk = sample.disk.clone();
  disk.replace(`${directory}/${corruption.file}`, corruption.bytes);
  const violations: string[] = [];
  const allowed = allowedContents(sample, records, corruption);
  const verifyPassed = mode.readOnly && (await verify(disk, corruption, violations));
  let engine: LsmEngine;
  try {
    const options = { memtableBytes: 1 << 16, cacheBytes: 1 << 16, ...mode };
    engine = await openFrozen(disk, options);
  } catch (error) {
    violations.push(...checkError("open", error));
    if (disk.openFileCount > 0) violations.push("a failed open left a file open");
    if (verifyPassed) violations.push("open failed, but verify reported no problem");
    return violations;
  }
  const results = await readAll(engine, sample.keys, violations);
  await engine.close();
  if (disk.openFileCount > 0) violations.push("a file is still open");
  const mismatches = allowed.map((contents) => differences(contents, results));
  if (!mismatches.some((list) => list.length === 0)) violations.push(...(mismatches[0] ?? []));
  if (results.failed && verifyPassed)
    violations.push("a read failed, but verify reported no problem");
  return violations;
}

/**
 * Runs `verifyDatabase` and returns whether it passed. Adds a violation if a reported problem has
 * no valid location, or if a corrupted table or blob file is not reported.
 */
async function verify(
  disk: MemoryDisk,
  corruption: Corruption,
  violations: string[],
): Promise<boolean> {
  const report = await verifyDatabase(disk, directory);
  for (const { file, offset, what } of report.problems) {
    if (!isValidLocation(file, offset, what))
      violations.push(`verify: no valid location for ${file}: ${what}`);
  }
  if (
    ["table", "blob"].includes(parseFileName(corruption.file).kind) &&
    report.problems[0]?.file !== corruption.file
  ) {
    violations.push("verify does not name the damaged file");
  }
  return report.ok;
}

/**
 * Returns the acceptable database contents after recovery. The complete contents are always
 * acceptable. If a corrupted WAL record looks like a torn final write, the contents before that
 * record are also acceptable.
 */
function allowedContents(
  sample: Sample,
  records: readonly LogRecord[],
  corruption: Corruption,
): readonly Contents[] {
  const { states } = sample;
  const full = states.at(-1) ?? new Map();
  if (sample.isClosed || parseFileName(corruption.file).kind !== "log") return [full];
  const own = records.filter(({ file }) => file === corruption.file);
  const isHit = (record: LogRecord) =>
    record.file === corruption.file &&
    record.next > corruption.from &&
    record.start < corruption.to;
  const hitsHeader = corruption.from < (own[0]?.start ?? 0);
  const first = hitsHeader ? own[0] : records.find(isHit);
  if (first === undefined) return [full];
  const place = first.firstSequence + (hitsHeader ? 0 : first.start);
  const intactRecords = records.filter((record) => !isHit(record));
  const provenDurable = Math.max(0, ...intactRecords.map(({ durableSequence }) => durableSequence));
  if (provenDurable > place) return [full];
  return [full, states[states.length - 1 - first.writesFrom] ?? full];
}

interface ReadResults {
  readonly values: ReadonlyMap<string, string | undefined>;
  /** The pairs that each scan returned before it ended or failed. */
  readonly scans: readonly {
    readonly reverse: boolean;
    readonly ended: boolean;
    pairs: string[];
  }[];
  readonly failed: boolean;
}

async function readAll(
  engine: LsmEngine,
  keys: readonly string[],
  violations: string[],
): Promise<ReadResults> {
  const values = new Map<string, string | undefined>();
  let failed = false;
  const recordFailure = (what: string, error: unknown): void => {
    failed = true;
    violations.push(...checkError(what, error));
  };
  for (const [i, key] of keys.entries()) {
    try {
      const value = i % 2 === 0 ? engine.getSync(key) : await engine.get(key);
      values.set(key, value === undefined ? undefined : text(value));
    } catch (error) {
      recordFailure(`get ${key}`, error);
    }
  }
  const scans: { reverse: boolean; ended: boolean; pairs: string[] }[] = [];
  for (const reverse of [false, true]) {
    const pairs: string[] = [];
    const scan = engine.scan({ reverse });
    let ended = false;
    try {
      while (!ended) {
        const chunk = await scan.nextMany(50);
        for (const [key, value] of chunk) pairs.push(`${text(key)}=${text(value)}`);
        ended = chunk.length === 0;
      }
    } catch (error) {
      recordFailure(reverse ? "scan backwards" : "scan", error);
    }
    await scan.close();
    scans.push({ reverse, ended, pairs });
  }
  return { values, scans, failed };
}

function differences(contents: Contents, results: ReadResults): readonly string[] {
  const mismatches: string[] = [];
  for (const [key, value] of results.values) {
    if (value !== contents.get(key))
      mismatches.push(`get ${key}: got ${value}, want ${contents.get(key)}`);
  }
  const pairs = linesOf(contents);
  for (const { reverse, ended, pairs: actual } of results.scans) {
    const all = reverse ? pairs.toReversed() : pairs;
    const expected = ended ? all : all.slice(0, actual.length);
    if (actual.join("\n") !== expected.join("\n"))
      mismatches.push(`scan (reverse: ${reverse}) returned wrong entries`);
  }
  return mismatches;
}

const linesCache = new WeakMap<Contents, readonly string[]>();

/** Returns sorted "key=value" lines. Cached because each sample is checked thousands of times. */
function linesOf(contents: Contents): readonly string[] {
  const lines =
    linesCache.get(contents) ?? sortedPairs(contents).map(([key, value]) => `${key}=${value}`);
  linesCache.set(contents, lines);
  return lines;
}

/** Returns a violation unless the error is CORRUPTION with a valid location. */
function checkError(what: string, error: unknown): readonly string[] {
  if (!isEngineError(error, "CORRUPTION")) return [`${what}: ${String(error)}`];
  const { place, message } = error as EngineError;
  if (place !== undefined && isValidLocation(place.file, place.offset, message)) return [];
  return [`${what}: error has no valid location: ${message}`];
}

/**
 * Whether an error identifies where the corruption is. The error must give the base name of a
 * database file. It must also give an offset, unless the file is missing.
 */
function isValidLocation(file: string, offset: number | undefined, what: string): boolean {
  const { kind } = parseFileName(file);
  const isFile = ["table", "blob", "log", "manifest", "current"].includes(kind);
  return isFile && (offset !== undefined || what.includes("missing"));
}

function text(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("latin1");
}
