/**
 * Holds the engine under test, the oracle state and the snapshots, scans and readers that stay open
 * between operations. See model-operations.ts.
 */
import type { Engine, Pair, Scan, Snapshot } from "../../native-free-engine/api.ts";
import { inlineWorkers } from "../../native-free-engine/compaction/workers.ts";
import { openWithEnv } from "../../native-free-engine/open.ts";
import { verifyDatabase } from "../../native-free-engine/repair/verify.ts";
import { MemoryDisk } from "./memory-disk/disk.ts";
import { ModelClock } from "./model-clock.ts";
import {
  applied,
  bytesOf,
  type Change,
  pairsIn,
  type ScanAsked,
  type Sight,
  type State,
  shown,
  textOf,
  valueIn,
} from "./model-oracle.ts";
import type { Preset } from "./model-presets.ts";
import { pick } from "./random.ts";

export const home = "/db";
const opensMax = 4;

export interface OpenScan {
  readonly scan: Scan;
  readonly asked: ScanAsked;
  /** Entries not yet returned, in scan order, ignoring the limit. */
  rest: readonly [string, Uint8Array][];
  /** All entries within the scan's bounds, for seeks. */
  readonly all: readonly [string, Uint8Array][];
  left: number;
}

export interface Issued {
  readonly changes: readonly Change[];
  readonly promise: Promise<void>;
  readonly sync: boolean;
}

export class ModelDriver {
  readonly preset: Preset;
  readonly clock = new ModelClock();
  disk = new MemoryDisk();
  engine!: Engine;
  /** The expected state after all acknowledged writes. */
  state: State = new Map();
  /** The state that must survive a power failure. `#unsynced` holds the later writes. */
  #durable: State = new Map();
  #since: (readonly Change[])[] = [];
  readonly snapshots: { readonly snapshot: Snapshot; readonly sight: Sight }[] = [];
  readonly scans: OpenScan[] = [];
  readonly readers: { readonly engine: Engine; readonly state: State }[] = [];
  readonly asides: Promise<unknown>[] = [];
  /** Buffers returned by the engine, each with its expected contents. */
  #kept: (readonly [Uint8Array, Uint8Array])[] = [];
  #directories = 0;

  constructor(preset: Preset) {
    this.preset = preset;
  }

  async open(): Promise<void> {
    this.#slow();
    this.engine = await this.openAt(home, {});
  }

  openAt(directory: string, extra: { readonly readOnly?: boolean }): Promise<Engine> {
    const { disk, clock, preset } = this;
    // Let subcompactions overlap, as they do on worker threads.
    const workers = { ...inlineWorkers(disk, clock), isParallel: true };
    const context = {
      memoryBytes: 1 << 26,
      newIdentity: () => ({ databaseId: "00".repeat(16), hashSeed: 7 }),
      ...(preset.tuning === undefined ? {} : { tuning: preset.tuning }),
    };
    return openWithEnv(
      { disk, clock, workers },
      directory,
      { ...preset.options, ...extra },
      context,
    );
  }

  /** The expected view of a read without a snapshot. */
  get present(): Sight {
    return { state: this.state, time: this.clock.now() };
  }

  acknowledge({ changes, sync }: Issued): void {
    this.state = applied(this.state, changes);
    this.#since.push(changes);
    if (sync || this.preset.options.durability === "sync") this.markDurable();
  }

  markDurable(): void {
    this.#durable = this.state;
    this.#since = [];
  }

  /** Waits for background operations and ignores CLOSED errors. */
  async settleAsides(): Promise<void> {
    for (const result of await Promise.allSettled(this.asides.splice(0))) {
      if (result.status === "fulfilled") continue;
      const code = (result.reason as { code?: unknown } | undefined)?.code;
      if (code !== "CLOSED") throw result.reason;
    }
  }

  async reopen(unawaited: readonly Issued[]): Promise<void> {
    await this.#closeReaders();
    await this.engine.close();
    for (const issued of unawaited) {
      await issued.promise;
      this.acknowledge(issued);
    }
    await this.settleAsides();
    this.markDurable();
    await this.#afterClose();
    await this.open();
    await this.compareAll();
  }

  /**
   * Simulates a process kill or power failure. Recovery must yield all guaranteed writes plus a
   * prefix of the others, including the `unacked` writes in flight.
   */
  async crash(
    how: { readonly survival: number; readonly random: () => number },
    unanswered: readonly Issued[],
  ): Promise<void> {
    const left = this.disk.crash(how);
    const kill = how.survival === 1;
    await this.#closeReaders();
    await Promise.allSettled([...unanswered.map((issued) => issued.promise), this.engine.close()]);
    await this.settleAsides();
    this.disk = left;
    await this.#afterClose();
    await this.open();
    const after = unanswered.map((issued) => issued.changes);
    await this.#adopt(kill ? this.state : this.#durable, kill ? after : [...this.#since, ...after]);
    await this.compareAll();
  }

  /** Sets the oracle to the recovered state, which must equal `base` plus a prefix of `rest`. */
  async #adopt(base: State, rest: readonly (readonly Change[])[]): Promise<void> {
    const found = new Map<string, Uint8Array>();
    for await (const [key, value] of this.engine.scan()) found.set(textOf(key), value);
    const time = this.clock.now();
    const candidates: State[] = [];
    for (let state = base, k = 0; ; state = applied(state, rest[k++]!)) {
      if (isSame(pairsIn({ state, time }, {}), found)) candidates.push(state);
      if (k === rest.length) break;
    }
    const chosen = candidates.at(-1);
    if (chosen === undefined) {
      const wanted = new Map(pairsIn({ state: base, time }, {}));
      const differ = [...new Set([...wanted.keys(), ...found.keys()])].filter(
        (key) => shown(wanted.get(key)) !== shown(found.get(key)),
      );
      const lines = differ.map(
        (k) => `${shown(k)}: ${shown(wanted.get(k))} → ${shown(found.get(k))}`,
      );
      const against = `differences from the base state:\n${lines.join("\n")}`;
      throw new Error(`recovered state matches no prefix of ${rest.length} writes; ${against}`);
    }
    this.state = chosen;
    this.markDurable();
    // Matching candidates may differ in expiry times. Delete those keys to remove the ambiguity.
    const doubtful = new Set<string>();
    for (const other of candidates) {
      for (const key of new Set([...other.keys(), ...chosen.keys()])) {
        if (other.get(key)?.expiry !== chosen.get(key)?.expiry) doubtful.add(key);
      }
    }
    for (const key of doubtful) {
      const promise = this.engine.delete(bytesOf(key), { sync: true });
      await promise;
      this.acknowledge({ changes: [{ key, stored: undefined }], promise, sync: true });
    }
  }

  async compareAll(): Promise<void> {
    const { engine, present } = this;
    await this.compareWith(engine, present);
    for (const reader of this.readers) {
      await this.compareWith(reader.engine, { state: reader.state, time: this.clock.now() });
    }
    for (const { snapshot, sight } of this.snapshots) {
      const pairs: Pair[] = [];
      for await (const pair of engine.scan({ snapshot })) pairs.push(pair);
      this.expectPairs(pairs, pairsIn(sight, {}), "scan of a snapshot");
    }
    for (const [actual, wanted] of this.#kept) {
      this.expectValue(actual, wanted, "previously returned value");
    }
  }

  /** Compares all entries by forward scan, reverse scan and `getMany`. */
  async compareWith(engine: Engine, sight: Sight): Promise<void> {
    const wanted = pairsIn(sight, {});
    const forward: Pair[] = [];
    for await (const pair of engine.scan()) forward.push(pair);
    this.expectPairs(forward, wanted, "full scan");
    const backward: Pair[] = [];
    for await (const pair of engine.scan({ reverse: true })) backward.push(pair);
    this.expectPairs(backward, [...wanted].reverse(), "full scan backward");
    const keys = [...sight.state.keys()];
    const values = await engine.getMany(keys.map(bytesOf));
    for (const [i, key] of keys.entries()) {
      this.expectValue(values[i], valueIn(sight, key), `getMany of everything, ${shown(key)}`);
    }
  }

  async verify(): Promise<void> {
    const report = await verifyDatabase(this.disk, home);
    if (!report.ok) throw new Error(`verify: ${JSON.stringify(report.problems)}`);
  }

  expectValue(actual: Uint8Array | undefined, wanted: Uint8Array | undefined, what: string): void {
    const same =
      actual === undefined || wanted === undefined
        ? actual === wanted
        : Buffer.compare(actual, wanted) === 0;
    if (!same) throw new Error(`${what}: got ${shown(actual)}, want ${shown(wanted)}`);
  }

  expectPairs(
    actual: readonly Pair[],
    wanted: readonly (readonly [string, Uint8Array])[],
    what: string,
  ): void {
    for (let i = 0; i < Math.max(actual.length, wanted.length); i++) {
      const key = actual[i] === undefined ? undefined : textOf(actual[i]![0]);
      const want = wanted[i];
      if (key !== want?.[0]) {
        throw new Error(`${what}: key ${i} is ${shown(key)}, want ${shown(want?.[0])}`);
      }
      this.expectValue(actual[i]![1], want![1], `${what}: value ${i}, of ${shown(key)}`);
    }
  }

  /** Retains a returned buffer so that `compareAll` can check that it was not overwritten. */
  keep(actual: Uint8Array, wanted: Uint8Array): void {
    this.#kept.push([actual, wanted]);
    if (this.#kept.length > 200) this.#kept = this.#kept.slice(-100);
  }

  /** Never reuses a name, because a power failure can restore deleted files. */
  freshDirectory(): string {
    this.#directories += 1;
    return `/copy-${this.#directories}`;
  }

  makeRoomIn(list: readonly unknown[]): boolean {
    return list.length < opensMax;
  }

  anyOf<T>(list: readonly T[], random: () => number): T | undefined {
    return list[pick(random, list.length)];
  }

  async end(): Promise<void> {
    await this.compareAll();
    await this.reopen([]);
    await this.engine.close();
    await this.verify();
  }

  async #closeReaders(): Promise<void> {
    for (const { engine } of this.readers.splice(0)) await engine.close();
  }

  /** Closing scans and snapshots must succeed even after their engine has closed. */
  async #afterClose(): Promise<void> {
    for (const { scan } of this.scans.splice(0)) await scan.close();
    for (const { snapshot } of this.snapshots.splice(0)) await snapshot.close();
  }

  #slow(): void {
    if (this.preset.slowReadMs !== undefined)
      this.disk.slowReads(this.preset.slowReadMs, this.clock);
  }
}

function isSame(wanted: readonly [string, Uint8Array][], found: ReadonlyMap<string, Uint8Array>) {
  if (wanted.length !== found.size) return false;
  return wanted.every(([key, value]) => {
    const other = found.get(key);
    return other !== undefined && Buffer.compare(value, other) === 0;
  });
}
