/**
 * Checks that every read of a corrupted database returns either correct data or an error that names
 * the file and offset.
 */

import { parseFileName } from "../../native-free-engine/base/file-names.ts";
import type { LsmEngine } from "../../native-free-engine/engine.ts";
import { type EngineError, isEngineError } from "../../native-free-engine/errors.ts";
import { verifyDatabase } from "../../native-free-engine/repair/verify.ts";
import { type Contents, type LogRecord, pairsOf, type Sample } from "./damage-samples.ts";
import type { MemoryDisk } from "./memory-disk/disk.ts";
import { directory, openStill } from "./still-world.ts";

/** Corrupted replacement contents for one file of a sample. */
export interface Damage {
  readonly file: string;
  readonly bytes: Uint8Array;
  /** The corrupted byte range is [from, to). */
  readonly from: number;
  readonly to: number;
}

/**
 * Reads the whole corrupted database and returns the violations. In read-only mode, also runs
 * verify.
 */
export async function judge(
  sample: Sample,
  records: readonly LogRecord[],
  damage: Damage,
  how: { readonly readOnly: boolean },
): Promise<readonly string[]> {
  const disk = sample.disk.clone();
  disk.replace(`${directory}/${damage.file}`, damage.bytes);
  const findings: string[] = [];
  const allowed = allowedContents(sample, records, damage);
  const isContent = how.readOnly && (await verify(disk, damage, findings));
  let engine: LsmEngine;
  try {
    const options = { memtableBytes: 1 << 16, cacheBytes: 1 << 16, ...how };
    engine = await openStill(disk, options);
  } catch (error) {
    findings.push(...unnamed("open", error));
    if (isContent) findings.push("open failed, but verify reported no problem");
    return findings;
  }
  const answers = await readAll(engine, sample.keys, findings);
  const wrong = allowed.map((contents) => differences(contents, answers));
  if (!wrong.some((list) => list.length === 0)) findings.push(...(wrong[0] ?? []));
  if (answers.failed && isContent) findings.push("a read failed, but verify reported no problem");
  return findings;
}

/**
 * Returns whether verify passed. Verify must locate each problem and detect any corrupted table.
 */
async function verify(disk: MemoryDisk, damage: Damage, findings: string[]): Promise<boolean> {
  const report = await verifyDatabase(disk, directory);
  for (const { file, offset, what } of report.problems) {
    if (!isPlace(file, offset, what))
      findings.push(`verify: no valid location for ${file}: ${what}`);
  }
  if (parseFileName(damage.file).kind === "table" && report.problems[0]?.file !== damage.file) {
    findings.push("verify does not name the damaged table");
  }
  return report.ok;
}

/**
 * Returns the full contents, plus the state before the corrupted WAL record if recovery may treat
 * that record as a torn tail.
 */
function allowedContents(
  sample: Sample,
  records: readonly LogRecord[],
  damage: Damage,
): readonly Contents[] {
  const { states } = sample;
  const full = states.at(-1) ?? new Map();
  if (sample.isClosed || parseFileName(damage.file).kind !== "log") return [full];
  const own = records.filter(({ file }) => file === damage.file);
  const isHit = (record: LogRecord) =>
    record.file === damage.file && record.next > damage.from && record.start < damage.to;
  const hitsHeader = damage.from < (own[0]?.start ?? 0);
  const first = hitsHeader ? own[0] : records.find(isHit);
  if (first === undefined) return [full];
  const place = first.firstSequence + (hitsHeader ? 0 : first.start);
  const witnesses = records.filter((record) => !isHit(record));
  const proven = Math.max(0, ...witnesses.map(({ durableSequence }) => durableSequence));
  if (proven > place) return [full];
  return [full, states[states.length - 1 - first.writesFrom] ?? full];
}

interface Answers {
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
  findings: string[],
): Promise<Answers> {
  const values = new Map<string, string | undefined>();
  let failed = false;
  const refused = (what: string, error: unknown): void => {
    failed = true;
    findings.push(...unnamed(what, error));
  };
  for (const [i, key] of keys.entries()) {
    try {
      const value = i % 2 === 0 ? engine.getSync(key) : await engine.get(key);
      values.set(key, value === undefined ? undefined : text(value));
    } catch (error) {
      refused(`get ${key}`, error);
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
      refused(reverse ? "scan backwards" : "scan", error);
    }
    await scan.close();
    scans.push({ reverse, ended, pairs });
  }
  return { values, scans, failed };
}

function differences(contents: Contents, answers: Answers): readonly string[] {
  const wrong: string[] = [];
  for (const [key, value] of answers.values) {
    if (value !== contents.get(key))
      wrong.push(`get ${key}: got ${value}, want ${contents.get(key)}`);
  }
  const pairs = linesOf(contents);
  for (const { reverse, ended, pairs: shown } of answers.scans) {
    const all = reverse ? pairs.toReversed() : pairs;
    const expected = ended ? all : all.slice(0, shown.length);
    if (shown.join("\n") !== expected.join("\n"))
      wrong.push(`scan (reverse: ${reverse}) returned wrong entries`);
  }
  return wrong;
}

const known = new WeakMap<Contents, readonly string[]>();

/** Returns sorted "key=value" lines. Cached because each sample is checked thousands of times. */
function linesOf(contents: Contents): readonly string[] {
  const lines = known.get(contents) ?? pairsOf(contents).map(([key, value]) => `${key}=${value}`);
  known.set(contents, lines);
  return lines;
}

/** Returns a violation unless the error is CORRUPTION with a valid location. */
function unnamed(what: string, error: unknown): readonly string[] {
  if (!isEngineError(error, "CORRUPTION")) return [`${what}: ${String(error)}`];
  const { place, message } = error as EngineError;
  if (place !== undefined && isPlace(place.file, place.offset, message)) return [];
  return [`${what}: error has no valid location: ${message}`];
}

/** A location needs the base name of a database file, and an offset unless the file is missing. */
function isPlace(file: string, offset: number | undefined, what: string): boolean {
  const { kind } = parseFileName(file);
  const isFile = kind === "table" || kind === "log" || kind === "manifest" || kind === "current";
  return isFile && (offset !== undefined || what.includes("missing"));
}

function text(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("latin1");
}
