/**
 * Checks memtable cursors against a sorted list while puts continue. The memtable's sorted index
 * groups keys into buckets, and the tests write enough keys to split a bucket under an open cursor.
 */
import { beforeAll, describe, expect, test } from "vitest";
import { atEntry, kindValue } from "../../../native-free-engine/base/cursor.ts";
import { loadHash } from "../../../native-free-engine/base/hash.ts";
import { MemtableCursor } from "../../../native-free-engine/memtable/cursor.ts";
import { Memtable } from "../../../native-free-engine/memtable/memtable.ts";
import { checkedOperationBytes } from "../../../native-free-engine/write/batch.ts";
import { pick, randomBytes, randomFrom, seed } from "../../support/random.ts";

beforeAll(loadHash);

type Random = () => number;
type KeyMaker = (random: Random, i: number) => Uint8Array;

/**
 * Key generators for the edge cases of the memtable's sorted index: bucket boundaries, a prefix
 * common to all keys, and keys with equal leading bytes.
 */
const keyDistributions: Readonly<Record<string, KeyMaker>> = {
  "random bytes": (random) => randomBytes(random, pick(random, 9)),
  "ascending digits": (_, i) => Buffer.from(String(i).padStart(16, "0")),
  "descending digits": (_, i) => Buffer.from(String(1e6 - i).padStart(16, "0")),
  "one long prefix with one outlier": (random, i) =>
    Buffer.from(i === 2500 ? "a" : `users/by-name/${pick(random, 1e5)}`),
  "two alternating prefixes": (random, i) =>
    Buffer.from(`${i % 2 === 0 ? "left" : "right"}-with-a-long-middle-${pick(random, 1e5)}`),
  "keys that are prefixes of each other": (random) => Buffer.alloc(pick(random, 3000), 0),
};

class TrackedMemtable {
  readonly memtable = new Memtable({
    logNumber: 3,
    firstSequence: 1024,
    previous: { number: 0, end: 0 },
    hashSeed: 7,
    bytesMax: 64 << 20,
    allocatesFullSize: false,
  });
  readonly #newest = new Map<string, number>();

  put(key: Uint8Array): void {
    const { memtable } = this;
    if (!memtable.ensureCapacity(checkedOperationBytes(kindValue, key, "v")))
      throw new Error("the memtable is full");
    const record = memtable.beginRecord();
    const at = memtable.encode(kindValue, key, "v", 0);
    memtable.index(at);
    memtable.endRecord(record);
    this.#newest.set(hexOf(key), memtable.firstSequence + at);
  }

  /** Returns each key with its latest sequence number, in key order. */
  sortedEntries(): [string, number][] {
    return [...this.#newest].sort(([a], [b]) => (a < b ? -1 : 1));
  }
}

function hexOf(key: Uint8Array): string {
  return Buffer.from(key).toString("hex");
}

function currentEntry(cursor: MemtableCursor): [string, number] | undefined {
  if (cursor.state !== atEntry) return undefined;
  const { bytes, suffixAt, suffixLength, sequence } = cursor;
  return [hexOf(bytes.slice(suffixAt, suffixAt + suffixLength)), sequence];
}

/** A point-in-time cursor that is compared with a sorted list after each move. */
class CheckedCursor {
  readonly #list: readonly [string, number][];
  readonly #cursor: MemtableCursor;
  #at = -1;

  constructor(tracked: TrackedMemtable) {
    this.#list = tracked.sortedEntries();
    const { memtable } = tracked;
    this.#cursor = new MemtableCursor(memtable, { limit: memtable.end, skip: 0 });
  }

  move(random: Random, key: Uint8Array): void {
    const draw = pick(random, 20);
    if (draw === 0) this.#moveTo(0, () => this.#cursor.first());
    else if (draw === 1) this.#moveTo(this.#list.length - 1, () => this.#cursor.last());
    else if (draw === 2 || this.#at < 0) this.#seek(key, pick(random, 3));
    else this.#run(draw % 2 === 0 ? 1 : -1, pick(random, 400));
    expect(currentEntry(this.#cursor)).toEqual(this.#list[this.#at]);
  }

  #seek(key: Uint8Array, mode: number): void {
    const hex = hexOf(key);
    const above = this.#list.findIndex(([other]) => (mode === 1 ? other > hex : other >= hex));
    const count = above < 0 ? this.#list.length : above;
    if (mode === 2) this.#moveTo(count, () => this.#cursor.seek(key, 0, key.length));
    else this.#moveTo(count - 1, () => this.#cursor.seekBelow(key, 0, key.length, mode === 1));
  }

  #run(step: number, steps: number): void {
    for (let i = 0; i < steps && this.#at >= 0; i++) {
      this.#moveTo(this.#at + step, () =>
        step > 0 ? this.#cursor.next() : this.#cursor.previous(),
      );
      if (currentEntry(this.#cursor)?.[0] !== this.#list[this.#at]?.[0]) return;
    }
  }

  #moveTo(at: number, move: () => void): void {
    move();
    this.#at = at < this.#list.length ? at : -1;
  }
}

describe("memtable key order", () => {
  for (const [name, keyOf] of Object.entries(keyDistributions)) {
    test(`is stable for open cursors during puts: ${name} (seed ${seed})`, () => {
      const random = randomFrom(seed);
      const tracked = new TrackedMemtable();
      const cursors: CheckedCursor[] = [];
      const keys: Uint8Array[] = [];
      for (let i = 0; keys.length < 5000;) {
        for (let burst = pick(random, 2) === 0 ? 1 : pick(random, 300); burst > 0; burst--) {
          const existingKey = pick(random, 8) === 0 ? keys[pick(random, keys.length)] : undefined;
          const key = existingKey ?? keyOf(random, i++);
          keys.push(key);
          tracked.put(key);
        }
        // Simulate another reader that has partly sorted the memtable.
        if (pick(random, 4) === 0) tracked.memtable.sortNextBatch(tracked.memtable.end);
        if (pick(random, 4) === 0) cursors.push(new CheckedCursor(tracked));
        if (cursors.length > 6) cursors.splice(pick(random, cursors.length), 1);
        for (const cursor of cursors) cursor.move(random, keyOf(random, pick(random, 5000)));
      }
    });
  }

  test("includes all 20,000 keys on the first scan in each direction", () => {
    const random = randomFrom(seed + 1);
    const tracked = new TrackedMemtable();
    for (let i = 0; i < 20_000; i++) tracked.put(randomBytes(random, 6));
    const limits = { limit: tracked.memtable.end, skip: 0 };
    const forward: unknown[] = [];
    const backward: unknown[] = [];
    const up = new MemtableCursor(tracked.memtable, limits);
    for (up.first(); up.state === atEntry; up.next()) forward.push(currentEntry(up));
    const down = new MemtableCursor(tracked.memtable, limits);
    for (down.last(); down.state === atEntry; down.previous()) backward.push(currentEntry(down));
    expect(forward).toEqual(tracked.sortedEntries());
    expect(backward.reverse()).toEqual(forward);
  });

  for (const [name, keyOf] of Object.entries(keyDistributions)) {
    test(`is correct when built incrementally between puts: ${name}`, () => {
      const random = randomFrom(seed + 3);
      const tracked = new TrackedMemtable();
      for (let i = 0; i < 12_000; i++) tracked.put(keyOf(random, i));
      const limit = tracked.memtable.end;
      const expected = tracked.sortedEntries();
      let slices = 1;
      for (; !tracked.memtable.sortNextBatch(limit); slices++) {
        for (let i = 0; i < 100; i++) tracked.put(keyOf(random, 12_000 + 100 * slices + i));
      }
      const distinct = tracked.memtable.keyCount;
      expect(slices).toBeGreaterThanOrEqual(Math.floor(Math.min(expected.length, distinct) / 1024));
      const scanned: unknown[] = [];
      const cursor = new MemtableCursor(tracked.memtable, { limit, skip: 0 });
      for (cursor.first(); cursor.state === atEntry; cursor.next())
        scanned.push(currentEntry(cursor));
      expect(scanned).toEqual(expected);
    });
  }

  for (const [name, keyOf] of Object.entries(keyDistributions)) {
    test(`is correct for a snapshot that predates most keys: ${name}`, () => {
      for (const early of [1, 700]) {
        const random = randomFrom(seed + 4);
        const tracked = new TrackedMemtable();
        for (let i = 0; i < early; i++) tracked.put(keyOf(random, i));
        const limits = { limit: tracked.memtable.end, skip: 0 };
        const expected = tracked.sortedEntries();
        for (let i = early; i < 6000; i++) tracked.put(keyOf(random, i));
        const cursor = new MemtableCursor(tracked.memtable, limits);
        const forward: unknown[] = [];
        for (cursor.first(); cursor.state === atEntry; cursor.next())
          forward.push(currentEntry(cursor));
        expect(forward).toEqual(expected);
        const backward: unknown[] = [];
        for (cursor.last(); cursor.state === atEntry; cursor.previous())
          backward.push(currentEntry(cursor));
        expect(backward.reverse()).toEqual(expected);
      }
    });
  }

  test("gives the bytes of the keys in a range", () => {
    const random = randomFrom(seed + 2);
    const tracked = new TrackedMemtable();
    const hex = new Set<string>();
    for (let i = 0; i < 8000; i++) {
      const key = randomBytes(random, 4);
      tracked.put(key);
      hex.add(hexOf(key));
    }
    const { memtable } = tracked;
    for (let i = 0; i < 50; i++) {
      const [low, high] = [randomBytes(random, 4), randomBytes(random, 4)];
      const within = [...hex].filter((key) => key >= hexOf(low) && key < hexOf(high)).length;
      expect(memtable.bytesInRange(low, high) / memtable.end).toBeCloseTo(within / hex.size, 2);
      const from = [...hex].filter((key) => key >= hexOf(low)).length;
      expect(memtable.bytesInRange(low, undefined) / memtable.end).toBeCloseTo(from / hex.size, 2);
    }
  });
});
