/**
 * Generates the disk states that a power failure can leave. The disk is cloned before each
 * operation, and `MemoryDisk.crash` derives several states from each clone. To limit memory use, a
 * long script runs several times, and each run clones the disk for a different range of operations.
 */
import { appendFileSync } from "node:fs";
import type { CrashOptions, MemoryDisk } from "../support/memory-disk/disk.ts";
import { randomFrom } from "../support/random.ts";
import { sized } from "../support/test-size.ts";
import { timeouts } from "../support/timeouts.mjs";

/** A clone of the disk before an operation, with caller-defined state in `extra`. */
export interface CrashPoint<T> {
  /**
   * Number of the disk operation, starting at 1. The crash point after the last operation gets the
   * next number.
   */
  readonly operation: number;
  readonly disk: MemoryDisk;
  readonly extra: T;
  /**
   * The disk operation as text, such as `write 000003.log 0+4096`, or "the end" after the last
   * operation.
   */
  description: string;
  /** The disk after the operation, once it has run. */
  next: MemoryDisk | undefined;
}

/** Records a crash point for each operation in [from, to). */
export class CrashPointRecorder<T> {
  readonly all: CrashPoint<T>[] = [];
  readonly #from: number;
  readonly #to: number;
  readonly #extra: () => T;
  #disk: MemoryDisk | undefined;

  constructor(window: { readonly from: number; readonly to: number }, extra: () => T) {
    this.#from = window.from;
    this.#to = window.to;
    this.#extra = extra;
  }

  attach(disk: MemoryDisk): void {
    this.#disk = disk;
  }

  /** Records a crash point by cloning the disk. Must be called before each disk operation. */
  readonly watch = (): void => {
    if (this.#disk === undefined) return;
    const operation = this.#disk.operations + 1;
    const last = this.all.at(-1);
    const follows = last !== undefined && last.operation === operation - 1;
    if (!follows && (operation < this.#from || operation >= this.#to)) return;
    const disk = this.#disk.clone();
    if (follows) {
      last.description = this.#disk.journal[operation - 2] ?? "";
      last.next ??= disk;
    }
    if (operation >= this.#to) return;
    this.all.push({
      operation,
      disk,
      extra: this.#extra(),
      description: "the end",
      next: undefined,
    });
  };

  /**
   * Records the final crash point, if it is in this recorder's range. Call after the last disk
   * operation.
   */
  end(): void {
    this.watch();
  }
}

export interface CrashState {
  readonly disk: MemoryDisk;
  readonly description: string;
}

/**
 * Yields possible disk states after a crash at `point`. The states keep none, all or a random half
 * of the unsynced data; `options.coins` is the number of random samples. If the next operation is a
 * write, two more states contain a torn version of that write.
 */
export function* crashStatesAt(
  point: CrashPoint<unknown>,
  options: { readonly coins: number; readonly seed: number },
): Generator<CrashState> {
  const { disk, operation, description } = point;
  const place = `crash before operation ${operation} (${description})`;
  yield { disk: disk.crash({ survival: 0 }), description: `${place}, nothing unsynced survives` };
  yield { disk: disk.crash({ survival: 1 }), description: `${place}, everything survives` };
  for (let sample = 0; sample < options.coins; sample++) {
    const chosen = halfSurvives(options.seed * 1000 + operation * 10 + sample);
    yield { disk: disk.crash(chosen), description: `${place}, half survives, sample ${sample}` };
  }
  const torn = tornWrite(point);
  if (torn === undefined) return;
  yield { disk: torn.crash({ survival: 1 }), description: `${place}, the write is torn` };
  const chosen = halfSurvives(options.seed * 1000 + operation * 10 + 9);
  yield { disk: torn.crash(chosen), description: `${place}, the write is torn and half survives` };
}

function halfSurvives(seed: number): CrashOptions {
  return { survival: 0.5, random: randomFrom(seed) };
}

/** Returns the disk with the first half of the next write applied. */
function tornWrite({ disk, description, next }: CrashPoint<unknown>): MemoryDisk | undefined {
  const found = /^write (\S+) (\d+)\+(\d+)$/.exec(description);
  if (found === null || next === undefined) return undefined;
  // The journal has only base names, and a checkpoint uses the same names as its database.
  const paths = disk.files().filter((file) => file.endsWith(`/${found[1]}`));
  const hasChanged = (file: string) => Buffer.compare(disk.bytesOf(file), next.bytesOf(file)) !== 0;
  const path = paths.length > 1 ? paths.find(hasChanged) : paths[0];
  if (path === undefined) return undefined;
  const at = Number(found[2]);
  const length = Math.floor(Number(found[3]) / 2);
  const copy = disk.clone();
  const file = copy.openSync(path, "reuse");
  file.writeSync(next.bytesOf(path), at, length, at);
  file.closeSync();
  return copy;
}

let checkedCount = 0;
let distinctCount = 0;

/** Returns the number of crash states that the current test file has checked. */
export function statesChecked(): number {
  return checkedCount;
}

/** Counts a checked crash state. `isNew` is false if an identical disk was already checked. */
export function countState({ isNew } = { isNew: true }): void {
  checkedCount += 1;
  if (isNew) distinctCount += 1;
}

/**
 * Returns the minimum number of crash states that a test file must check: `states` under `npm run
 * test:long`, and `states / 20` otherwise. Returns 1 for a non-default CRASH_SEED, because other
 * seeds may generate shorter scripts.
 */
export function requiredStates(states: number): number {
  return firstSeed === 1 ? states / sized({ short: 20, long: 1 }) : 1;
}

/**
 * Multiplies the size of the crash tests, relative to `npm run test:long`. Set with CRASH_SCALE.
 */
export const scale = Math.max(1, Number(process.env["CRASH_SCALE"] ?? 1));

export const crashTestTimeoutMs = timeouts.testMs * scale;

/** Random seed of the first generated script. Set with CRASH_SEED. */
export const firstSeed = Number(process.env["CRASH_SEED"] ?? 1);

/** Prints the number of checked states and appends it to the CRASH_TALLY file, if set. */
export function reportStates(name: string): void {
  process.stdout.write(`${name}: ${checkedCount} states, ${distinctCount} distinct\n`);
  const tally = process.env["CRASH_TALLY"];
  if (tally !== undefined) appendFileSync(tally, `${checkedCount}\n`);
}
