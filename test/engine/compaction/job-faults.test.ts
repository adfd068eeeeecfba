/**
 * Tests failed flushes and compactions. A failed job must not leak files or descriptors, and a
 * retry must be possible. If a file is corrupt, the error must name it.
 */
import { beforeAll, describe, expect, test } from "vitest";
import { loadHash } from "../../../native-free-engine/base/hash.ts";
import { inlineWorkers } from "../../../native-free-engine/compaction/workers.ts";
import { isEngineError } from "../../../native-free-engine/errors.ts";
import { ModelClock } from "../../support/model-clock.ts";
import {
  compactionJob,
  flushJob,
  newCountingDisk,
  put,
  readTableEntries,
  runJobSync,
} from "../job-fixture.ts";

beforeAll(async () => {
  await loadHash();
});

describe("a failed job", () => {
  const operations = Array.from({ length: 400 }, (_, i) => put(`key ${1000 + i}`, `value ${i}`));

  /**
   * Writes two tables. Returns the disk, and a job that compacts the tables into several outputs.
   */
  function setUpCompaction() {
    const disk = newCountingDisk();
    const older = runJobSync(disk, flushJob(operations));
    const newer = runJobSync(disk, flushJob(operations, { number: 2, firstSequence: 500_000 }));
    return { disk, job: compactionJob([newer.tables, older.tables], { tableBytes: 4000 }) };
  }

  for (const fault of ["EIO", "ENOSPC"] as const) {
    test(`cleans up after ${fault} at any operation and can be retried`, () => {
      for (const kind of ["flush", "compaction"] as const) {
        for (let operation = 1; ; operation++) {
          const { disk, job: compaction } = setUpCompaction();
          const files = disk.files();
          const job = kind === "flush" ? flushJob(operations, { number: 3 }) : compaction;
          disk.failAt(disk.operations + operation, fault);
          const faultIndex = disk.operations + operation;
          let failure: unknown;
          try {
            runJobSync(disk, job);
          } catch (error) {
            failure = error;
          }
          expect(disk.openFiles, `operation ${operation}`).toBe(0);
          if (disk.operations < faultIndex) break;
          // The job can succeed after a short write if space is available for the remainder.
          if (failure === undefined) continue;
          expect(failure).toMatchObject({ code: fault });
          expect(disk.files(), `operation ${operation}`).toEqual(files);
          disk.heal();
          expect(runJobSync(disk, job).entriesOut).toBe(400);
        }
      }
    });
  }

  test("reports a failed background sync, and deletes every table of a split flush", async () => {
    const splitKeys = ["key 1100", "key 1200", "key 1300"].map((key) => Buffer.from(key));
    for (let operation = 1; ; operation++) {
      const disk = newCountingDisk();
      const faultIndex = disk.operations + operation;
      disk.failAt(faultIndex, "EIO");
      const workers = inlineWorkers(disk, new ModelClock());
      const outcome = await workers
        .run(flushJob(operations, { splitKeys }))
        .catch((error) => error);
      expect(disk.openFiles, `operation ${operation}`).toBe(0);
      if (disk.operations < faultIndex) {
        expect(outcome.tables).toMatchObject(
          [1, 2, 3, 4].map((number) => ({ number, entries: 100 })),
        );
        break;
      }
      expect(outcome, `operation ${operation}`).toMatchObject({ code: "EIO" });
      expect(disk.files(), `operation ${operation}`).toEqual([]);
    }
  });

  test("cleans up after a read error", () => {
    for (let read = 1; ; read++) {
      const { disk, job } = setUpCompaction();
      const files = disk.files();
      const faultIndex = disk.reads + read;
      disk.failReadAt(faultIndex, "EIO");
      let failure: unknown;
      try {
        runJobSync(disk, job);
      } catch (error) {
        failure = error;
      }
      expect(disk.openFiles, `read ${read}`).toBe(0);
      if (disk.reads < faultIndex) break;
      expect(failure).toMatchObject({ code: "IO" });
      expect(disk.files()).toEqual(files);
    }
  });

  test("names the corrupt input table and cleans up", () => {
    const { disk, job } = setUpCompaction();
    const files = disk.files();
    const path = "/db/000001.sst";
    const intact = disk.bytesOf(path);
    for (let at = 0; at < intact.length; at += 97) {
      const damaged = intact.slice();
      damaged[at] = damaged[at]! ^ 0x40;
      disk.replace(path, damaged);
      let failure: unknown;
      try {
        runJobSync(disk, job);
      } catch (error) {
        failure = error;
      }
      expect(isEngineError(failure, "CORRUPTION"), `byte ${at}: ${String(failure)}`).toBe(true);
      expect(String(failure)).toContain("000001.sst");
      expect(disk.openFiles, `byte ${at}`).toBe(0);
      expect(disk.files()).toEqual(files);
    }
  });

  test("reports an unsorted run as CORRUPTION and leaves no output", () => {
    const { disk } = setUpCompaction();
    const [first, second] = ["a", "b"].map((key, i) =>
      runJobSync(disk, flushJob([put(key)], { number: 10 + i })),
    );
    const files = disk.files();
    const job = compactionJob([[...second!.tables, ...first!.tables]]);
    const refused = expect.objectContaining({ code: "CORRUPTION" });
    expect(() => runJobSync(disk, job)).toThrow(refused);
    expect(disk.files()).toEqual(files);
    expect(disk.openFiles).toBe(0);
  });

  test("names the missing input table", () => {
    const { disk, job } = setUpCompaction();
    disk.removeSync("/db/000001.sst");
    expect(() => runJobSync(disk, job)).toThrow(/000001\.sst/);
    expect(disk.openFiles).toBe(0);
  });
});

describe("inline workers", () => {
  test("yield to the event loop between time slices and write every entry", async () => {
    const disk = newCountingDisk();
    const operations = Array.from({ length: 5000 }, (_, i) => put(`key ${i}`, "value"));
    let elapsed = 0;
    let turns = 0;
    const clock = {
      now: () => 0,
      // Each clock read advances time by 3 ms, so the job uses up its time slice and yields after
      // every two steps.
      elapsed: () => (elapsed += 3),
      sleep: async () => {
        turns += 1;
      },
    };
    const workers = inlineWorkers(disk, clock);
    const { tables } = await workers.run(flushJob(operations));
    expect(turns).toBeGreaterThan(2);
    runJobSync(disk, flushJob(operations, { number: 2 }));
    expect(readTableEntries(disk, tables[0]!)).toHaveLength(5000);
    await workers.close();
  });

  test("reject with the job's error", async () => {
    const disk = newCountingDisk();
    disk.failAt(disk.operations + 1, "EIO");
    const clock = { now: () => 0, elapsed: () => 0, sleep: () => Promise.resolve() };
    const running = inlineWorkers(disk, clock).run(flushJob([put("a")]));
    await expect(running).rejects.toMatchObject({ code: "EIO" });
  });
});
