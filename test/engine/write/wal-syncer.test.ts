/** Tests acknowledgement of synced writes when the WAL grows or rotates during a sync. */
import { expect, test } from "vitest";
import { EngineError } from "../../../native-free-engine/errors.ts";
import type { Segment } from "../../../native-free-engine/memtable/memtable.ts";
import {
  createDeferred,
  type Deferred,
  WalSyncer,
} from "../../../native-free-engine/write/wal-syncer.ts";
import { nodeTuning } from "../../../src/server/storage/data-directory.ts";

/**
 * Returns a fake segment (a memtable and its WAL). Each WAL sync stays pending until the test
 * resolves its entry in `running`.
 */
function manualSegment(firstSequence: number) {
  const running: Deferred[] = [];
  const log = {
    writtenBytes: 0,
    sync: (): Promise<void> => {
      const deferred = createDeferred();
      running.push(deferred);
      return deferred.promise;
    },
  };
  const segment = { memtable: { firstSequence }, log } as unknown as Segment;
  return { segment, log, running };
}

function createSyncer({ isFast = false, syncsInline = true, groupsByTurn = false } = {}) {
  let durable = 0;
  let turns = 0;
  const syncs = new WalSyncer({
    host: {
      markDurable: (sequence) => {
        durable = Math.max(durable, sequence);
      },
      durableSequence: () => durable,
    },
    clock: { elapsed: () => 0, sleep: async () => void turns++ } as never,
    budget: { shouldYield: () => false } as never,
    syncLatency: { isFast: () => isFast, start: () => {}, finish: () => {} } as never,
    syncsInline,
    groupsByTurn,
    onFailure: (error) => {
      throw error;
    },
  });
  const write = (target: ReturnType<typeof manualSegment>, bytes: number): Promise<void> => {
    target.log.writtenBytes += bytes;
    syncs.markUnsynced(target.segment);
    const deferred = createDeferred();
    syncs.requestSync(target.segment.memtable.firstSequence + target.log.writtenBytes, deferred);
    return deferred.promise;
  };
  return { syncs, write, durable: () => durable, turns: () => turns };
}

const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test("a write to a new WAL during a sync of the old WAL is acknowledged", async () => {
  const { write, durable } = createSyncer();
  const [old, next] = [manualSegment(0), manualSegment(100)];
  const acknowledged: string[] = [];
  const recordAck = (name: string) => (): void => void acknowledged.push(name);
  void write(old, 10).then(recordAck("first"));
  // The WAL fills and rotates during the first sync.
  void write(old, 90).then(recordAck("second"));
  void write(next, 10).then(recordAck("third"));
  old.running[0]?.resolve();
  await nextTurn();
  expect([acknowledged, durable()]).toEqual([["first"], 10]);
  // Both WAL files need a sync. This write arrives during the second sync of the old file.
  void write(next, 10).then(recordAck("fourth"));
  old.running[1]?.resolve();
  await nextTurn();
  expect([acknowledged, durable()]).toEqual([["first", "second"], 100]);
  next.running[0]?.resolve();
  await nextTurn();
  expect([acknowledged, durable()]).toEqual([["first", "second", "third", "fourth"], 120]);
});

test("a single writer soon syncs without a delay, and concurrent writers wait six turns again", async () => {
  const { write, turns } = createSyncer({ groupsByTurn: true });
  const log = manualSegment(0);
  const turnsOf = async (writers: number): Promise<number> => {
    const before = turns();
    const writes = Array.from({ length: writers }, () => write(log, 10));
    await nextTurn();
    while (log.running.length > 0) {
      log.running.shift()!.resolve();
      await nextTurn();
    }
    await Promise.all(writes);
    return turns() - before;
  };
  const counts = [];
  for (let i = 0; i < 10; i++) counts.push(await turnsOf(1));
  for (const writers of [2, 2, 1]) counts.push(await turnsOf(writers));
  expect(counts).toEqual([6, 6, 6, 6, 6, 6, 6, 6, 0, 0, 6, 6, 6]);
});

test("a write issued during a sync waits for the next sync", async () => {
  const { write, durable } = createSyncer();
  const log = manualSegment(0);
  const acknowledged: string[] = [];
  void write(log, 10).then(() => acknowledged.push("first"));
  void write(log, 10).then(() => acknowledged.push("second"));
  log.running[0]?.resolve();
  await nextTurn();
  expect([acknowledged, durable()]).toEqual([["first"], 10]);
  log.running[1]?.resolve();
  await nextTurn();
  expect([acknowledged, durable()]).toEqual([["first", "second"], 20]);
});

test("with a node's tuning, even a fast sync runs in the thread pool", async () => {
  const { write } = createSyncer({ isFast: true, syncsInline: nodeTuning.syncsInline });
  const log = manualSegment(0);
  const written = write(log, 10);
  expect(log.running).toHaveLength(1);
  log.running[0]!.resolve();
  await written;
});

test("a write that fails while waiting for its sync reports applied: maybe", async () => {
  const { syncs, write } = createSyncer();
  const waiting = write(manualSegment(0), 10);
  syncs.fail(new EngineError("WORKER", "a flush thread died"));
  await expect(waiting).rejects.toMatchObject({ code: "WORKER", applied: "maybe" });
});
