/**
 * Checks the compaction merge and the merging iterators against sorted arrays. The test cursors
 * randomly simulate waiting for a disk read. Keys may be empty, share their leading bytes, or be
 * prefixes of other keys.
 */
import { describe, expect, test } from "vitest";
import { compare } from "../../../native-free-engine/base/bytes.ts";
import {
  atEnd,
  atEntry,
  blocked,
  kindExpiring,
  kindTombstone,
  kindValue,
} from "../../../native-free-engine/base/cursor.ts";
import { LoserTreeMerge, type MergeSource } from "../../../native-free-engine/compaction/inputs.ts";
import {
  ForwardMergingIterator,
  type MergingIterator,
  ReverseMergingIterator,
} from "../../../native-free-engine/iterator/merging-iterator.ts";
import type { SnapshotMark } from "../../../native-free-engine/iterator/visibility.ts";
import { isDeletedOrExpired } from "../../../native-free-engine/iterator/visibility.ts";
import { BlockBuilder } from "../../../native-free-engine/sstable/block-builder.ts";
import { BlockColumns } from "../../../native-free-engine/sstable/block-columns.ts";
import { seed } from "../../support/random.ts";
import { sized } from "../../support/test-size.ts";
import { ArrayCursor, keyAt, valueAt } from "../array-cursor.ts";
import { type Entry, entry, latestSequence, seededIntegers, text } from "../table-fixture.ts";

type Random = (below: number) => number;

/**
 * Returns `prefix` followed by up to ten random bytes. Only three byte values are used, so that
 * keys often share prefixes.
 */
function randomKey(random: Random, prefix: string): Uint8Array {
  const letters = Array.from({ length: random(4) === 0 ? random(11) : random(3) }, () => random(3));
  return new Uint8Array([...text(prefix), ...letters.map((letter) => [0, 97, 255][letter]!)]);
}

/** Splits a random write history into one to six sorted sources, newest first. */
function randomSources(random: Random, prefix: string): Entry[][] {
  const count = 1 + random(6);
  const sources: Entry[][] = [];
  let sequence = 1;
  for (let i = 0; i < count; i++) {
    const writes = random(12) === 0 ? 0 : random(60);
    const source: Entry[] = [];
    for (let write = 0; write < writes; write++) {
      const kind = [kindTombstone, kindValue, kindValue, kindExpiring][random(4)]!;
      const value = text(`v${sequence}`);
      const expiry = kind === kindExpiring ? 1 + random(100) : 0;
      source.push({ key: randomKey(random, prefix), value, kind, sequence, expiry });
      sequence += 1 + random(5);
    }
    source.sort((a, b) => compare(a.key, b.key) || b.sequence - a.sequence);
    // Sometimes strip the sequence numbers from the oldest source, as in a table written while no
    // snapshot was open.
    sources.unshift(i === 0 && random(2) === 0 ? withoutSequences(source) : source);
  }
  return sources;
}

function withoutSequences(source: readonly Entry[]): Entry[] {
  return source
    .filter(({ key }, i) => i === 0 || compare(key, source[i - 1]!.key) !== 0)
    .map((one) => ({ ...one, sequence: 0 }));
}

/** Reference scan: returns the entries visible at a read point, in key order. */
function referenceScan(readPoint: SnapshotMark, sources: readonly (readonly Entry[])[]): Entry[] {
  const keys = new Map(sources.flat().map(({ key }) => [Buffer.from(key).toString("hex"), key]));
  const visible: Entry[] = [];
  for (const key of [...keys.values()].sort(compare)) {
    for (const source of sources) {
      const versions = source.filter((one) => compare(one.key, key) === 0);
      const newest = versions.find(({ sequence }) => sequence <= readPoint.sequence);
      if (newest === undefined) continue;
      if (!isDeletedOrExpired(newest.kind, newest.expiry, readPoint.time)) visible.push(newest);
      break;
    }
  }
  return visible;
}

async function loadUntilReady(iterator: MergingIterator): Promise<void> {
  for (let loads = 0; iterator.state === blocked; loads++) {
    if (loads === 1000) throw new Error("iterator is still blocked after 1000 loads");
    await iterator.load();
  }
}

function formatEntry(one: Entry): string {
  return `${Buffer.from(one.key).toString("hex")}=${Buffer.from(one.value).toString()}`;
}

async function readCurrentEntry(iterator: MergingIterator): Promise<string | undefined> {
  await loadUntilReady(iterator);
  if (iterator.state === atEnd) return undefined;
  expect(iterator.state).toBe(atEntry);
  const { current } = iterator;
  return formatEntry({ ...entry(keyAt(current)), value: valueAt(current) });
}

async function readRemaining(iterator: MergingIterator): Promise<string[]> {
  const labels: string[] = [];
  for (;;) {
    const label = await readCurrentEntry(iterator);
    if (label === undefined) return labels;
    labels.push(label);
    iterator.next();
  }
}

function cursorsOver(sources: readonly Entry[][], random: Random, skip: number): ArrayCursor[] {
  const blocksOnceIn = [0, 2, 5][random(3)]!;
  return sources.map((source) => new ArrayCursor(source, { skip, random, blocksOnceIn }));
}

const seeds = Array.from({ length: sized({ short: 50, long: 250 }) }, (_, i) => seed + i);
const prefixes = ["", "k", "a long beginning"];

/** Returns a merge source with at most `entriesMax` entries per block. */
function createBlockSource(
  entries: readonly Entry[],
  skip: number,
  entriesMax: number,
): MergeSource {
  const columns = new BlockColumns();
  let next = 0;
  const nextBlock = (): boolean => {
    const block = entries.slice(next, next + entriesMax);
    next += entriesMax;
    if (block.length === 0) return false;
    const builder = new BlockBuilder(1 << 16);
    for (const { key, value, kind, sequence, expiry } of block) {
      const shared =
        builder.entryCount === 0 ? 0 : builder.prefixSharedWithLastKey(key, 0, key.length);
      const tag = 0;
      builder.add(
        ...([key, 0, key.length, shared, value, 0, value.length] as const),
        ...([kind, sequence, expiry, tag] as const),
      );
    }
    const bytes = new Uint8Array(builder.sizeBound);
    expect(columns.decode(bytes, 0, builder.encode(bytes, 0), skip)).toBeUndefined();
    return true;
  };
  return { columns, nextBlock };
}

test("a merge yields every entry once, ordered by key and then by newest source", () => {
  const key = new Uint8Array(100);
  for (const start of seeds) {
    const random = seededIntegers(start);
    const prefix = prefixes[random(3)]!;
    const sources = randomSources(random, prefix);
    const expected = sources
      .flatMap((source, rank) => source.map((one, i) => ({ one, rank, i })))
      .sort((a, b) => compare(a.one.key, b.one.key) || a.rank - b.rank || a.i - b.i);
    const skip = random(prefix.length + 1);
    const merge = new LoserTreeMerge(
      sources.map((source) => createBlockSource(source, skip, 1 + random(20))),
      skip,
    );
    const got: string[] = [];
    for (; !merge.isAtEnd; merge.next()) {
      const { columns, entryIndex } = merge;
      const from = columns.valueAt[entryIndex]!;
      const value = columns.bytes.slice(from, from + columns.valueLength[entryIndex]!);
      got.push(formatEntry({ ...entry(key.slice(0, columns.copyKey(entryIndex, key))), value }));
    }
    expect(got, `seed ${start}`).toEqual(expected.map(({ one }) => formatEntry(one)));
  }
});

for (const reverse of [false, true]) {
  describe(reverse ? "a reverse merging iterator" : "a forward merging iterator", () => {
    /** Builds random sources, an iterator over them and its expected output. */
    function setUpIterator(start: number) {
      const random = seededIntegers(start);
      const prefix = prefixes[random(3)]!;
      const sources = randomSources(random, prefix);
      const last = Math.max(0, ...sources.flat().map(({ sequence }) => sequence));
      const sequence = random(3) === 0 ? latestSequence : random(last + 2);
      const readPoint = { sequence, time: random(110) };
      const cursors = cursorsOver(sources, random, random(prefix.length + 1));
      const iterator = reverse
        ? new ReverseMergingIterator(cursors, readPoint)
        : new ForwardMergingIterator(cursors, readPoint);
      const visible = referenceScan(readPoint, sources);
      if (reverse) visible.reverse();
      return { random, prefix, sources, cursors, iterator, visible };
    }

    test("returns the visible version of each key", async () => {
      for (const start of seeds) {
        const { iterator, visible } = setUpIterator(start);
        iterator.start();
        expect(await readRemaining(iterator), `seed ${start}`).toEqual(visible.map(formatEntry));
      }
    });

    test("seeks to present and absent keys and continues from there", async () => {
      for (const start of seeds) {
        const { iterator, visible, random, prefix } = setUpIterator(start);
        for (let i = 0; i < 12; i++) {
          const key = randomKey(random, prefix);
          // Forward iterators support only inclusive seeks.
          const orEqual = !reverse || random(2) === 0;
          iterator.seek(key, 0, key.length, orEqual);
          const side = (one: Entry) => compare(one.key, key) * (reverse ? -1 : 1);
          const expected = visible.filter((one) => side(one) > 0 || (orEqual && side(one) === 0));
          for (const one of expected.slice(0, random(6))) {
            expect(await readCurrentEntry(iterator), `seed ${start}`).toBe(formatEntry(one));
            iterator.next();
          }
          if (random(4) > 0) continue;
          iterator.seek(key, 0, key.length, orEqual);
          expect(await readRemaining(iterator), `seed ${start}`).toEqual(expected.map(formatEntry));
        }
      }
    });

    test("reads each entry once", async () => {
      for (const start of seeds) {
        const { iterator, cursors, sources } = setUpIterator(start);
        iterator.start();
        await readRemaining(iterator);
        const moves = cursors.map((cursor) => cursor.moves);
        expect(moves, `seed ${start}`).toEqual(sources.map((source) => source.length + 1));
      }
    });

    test("returns no entries from empty sources", async () => {
      const random = seededIntegers(1);
      const empty = () => new ArrayCursor([], { skip: 0, random, blocksOnceIn: 0 });
      const readPoint = { sequence: latestSequence, time: 0 };
      const cursors = [empty(), empty()];
      const iterator = reverse
        ? new ReverseMergingIterator(cursors, readPoint)
        : new ForwardMergingIterator(cursors, readPoint);
      iterator.start();
      expect(await readRemaining(iterator)).toEqual([]);
    });
  });
}
