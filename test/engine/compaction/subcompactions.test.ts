/** Tests splitting, concurrency and atomicity of subcompactions. */
import { expect, test } from "vitest";
import type { CompactionJob, JobResult } from "../../../native-free-engine/compaction/job.ts";
import {
  runSubcompactions,
  splitCompaction,
} from "../../../native-free-engine/compaction/subcompactions.ts";
import { isEngineError } from "../../../native-free-engine/errors.ts";
import type { TableInfo } from "../../../native-free-engine/sstable/table-info.ts";
import { format } from "../table-fixture.ts";

const tableBytes = 1000;

function tableInfo(number: number, bytes: number): TableInfo {
  const [smallest, largest] = [Uint8Array.of(1), Uint8Array.of(2)];
  const counts = { entries: bytes, tombstones: 0, firstExpiry: 0 };
  return { number, bytes, ...counts, smallest, largest, minSequence: 0, maxSequence: 1 };
}

/**
 * Splits a compaction job with `bytes` bytes of input into subcompactions. Each entry in the fake
 * input tables takes one byte.
 */
function createSubcompactions(bytes: number, partBytesMax?: number): readonly CompactionJob[] {
  const jobDefaults = {
    kind: "compaction",
    directory: "/db",
    format,
    snapshots: [],
    now: 0,
  } as const;
  let number = 10;
  const job = { ...jobDefaults, runs: [[tableInfo(1, bytes)]], tableBytes, deeper: [] };
  return splitCompaction(job, () => number++, partBytesMax);
}

function resultOf(part: CompactionJob, entriesIn = tableBytes): JobResult {
  const tables = [tableInfo(part.numbers[0]!, entriesIn)];
  return {
    tables,
    metadataByTable: new Map(),
    entriesIn,
    entriesOut: 1,
    bytesRead: 10,
    bytesWritten: 20,
  };
}

test("a compaction has one subcompaction per output table, up to eight", () => {
  expect(
    [1, 999, 1999, 2000, 5500, 90_000].map((bytes) => createSubcompactions(bytes).length),
  ).toEqual([1, 1, 1, 2, 5, 8]);
  expect(createSubcompactions(5500, 5500 / 2)).toHaveLength(5);
  expect(
    createSubcompactions(5500, 100),
    "with a limit on input bytes per subcompaction",
  ).toHaveLength(55);
  const numbers = createSubcompactions(5500).flatMap((part) => part.numbers);
  expect(new Set(numbers).size).toBe(numbers.length);
});

for (const [isParallel, concurrency] of [
  [false, 1],
  [true, 2],
] as const) {
  test(`subcompactions run ${concurrency} at a time with parallelism ${isParallel ? "on" : "off"}`, async () => {
    let running = 0;
    let peakRunning = 0;
    const result = await runSubcompactions(createSubcompactions(5000), {
      run: async (part) => {
        running += 1;
        peakRunning = Math.max(peakRunning, running);
        for (let turn = 0; turn < 5; turn++) await Promise.resolve();
        running -= 1;
        return resultOf(part);
      },
      shouldContinue: () => true,
      mayRunInParallel: () => isParallel,
      pause: () => new Promise(() => {}),
      discard: () => expect.unreachable(),
    });
    expect(peakRunning).toBe(concurrency);
    expect(result).toMatchObject({ entriesIn: 5000, entriesOut: 5, bytesRead: 50 });
    expect(result?.tables).toHaveLength(5);
  });
}

test("a second subcompaction starts as soon as parallelism is allowed", async () => {
  let polls = 0;
  const ends: (() => void)[] = [];
  const result = runSubcompactions(createSubcompactions(2000), {
    run: async (part) => {
      // The first subcompaction waits for the second to start.
      if (ends.length === 0) await new Promise<void>((resolve) => ends.push(resolve));
      else for (const end of ends) end();
      return resultOf(part);
    },
    shouldContinue: () => true,
    mayRunInParallel: () => ++polls > 3,
    pause: () => Promise.resolve(),
    discard: () => expect.unreachable(),
  });
  expect((await result)?.tables).toHaveLength(2);
});

test("a failed subcompaction stops new ones and discards all output", async () => {
  const discarded: number[] = [];
  const started: number[] = [];
  const failure = new Error("full");
  const result = runSubcompactions(createSubcompactions(5000), {
    run: async (part) => {
      started.push(part.part!.index);
      if (part.part!.index === 2) throw failure;
      for (let turn = 0; turn < 5; turn++) await Promise.resolve();
      return resultOf(part);
    },
    shouldContinue: () => true,
    mayRunInParallel: () => true,
    pause: () => new Promise(() => {}),
    discard: ({ tables }) => discarded.push(...tables.map(({ number }) => number)),
  });
  await expect(result).rejects.toBe(failure);
  expect(started.length).toBeLessThan(5);
  expect(discarded).toHaveLength(started.length - 1);
});

test("cancellation waits for running subcompactions and discards their output", async () => {
  const discarded: number[] = [];
  let started = 0;
  const result = await runSubcompactions(createSubcompactions(5000), {
    run: async (part) => {
      started += 1;
      await Promise.resolve();
      return resultOf(part);
    },
    shouldContinue: () => started < 3,
    mayRunInParallel: () => true,
    pause: () => new Promise(() => {}),
    discard: ({ tables }) => discarded.push(...tables.map(({ number }) => number)),
  });
  expect(result).toBeUndefined();
  expect(started).toBe(3);
  expect(discarded).toHaveLength(3);
});

test("an entry count mismatch fails with CORRUPTION and discards all output", async () => {
  let discarded = 0;
  const result = runSubcompactions(createSubcompactions(3000), {
    run: async (part) => resultOf(part, part.part!.index === 1 ? tableBytes - 1 : tableBytes),
    shouldContinue: () => true,
    mayRunInParallel: () => false,
    pause: () => new Promise(() => {}),
    discard: () => {
      discarded += 1;
    },
  });
  const error = await result.catch((cause) => cause);
  expect(isEngineError(error, "CORRUPTION"), String(error)).toBe(true);
  expect(discarded).toBe(3);
});
