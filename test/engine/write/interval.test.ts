/** Tests that with durability "interval", a power cut loses at most the last 100 ms of writes. */
import { expect, test } from "vitest";
import { inlineWorkers, type Workers } from "../../../native-free-engine/compaction/workers.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { ModelClock } from "../../support/model-clock.ts";

const intervalMs = 100;

function open(disk: MemoryDisk, clock: ModelClock, overrides: Partial<Workers> = {}) {
  const workers = { ...inlineWorkers(disk, clock), ...overrides };
  const newIdentity = () => ({ databaseId: "00".repeat(16), hashSeed: 7 });
  const context = { memoryBytes: 1 << 26, newIdentity };
  return openWithEnv({ disk, clock, workers }, "/db", { durability: "interval" }, context);
}

test("acknowledged writes are still synced after a flush fails", async () => {
  const disk = new MemoryDisk();
  const clock = new ModelClock();
  const run = () => Promise.reject(new Error("the thread died"));
  const engine = await open(disk, clock, { run });
  await engine.put("small", "acknowledged");
  // The 2 MiB value is still being written when the flush fails.
  const failing = engine.flush();
  const large = engine.put("large", new Uint8Array(2 << 20));
  await expect(failing).rejects.toMatchObject({ code: "IO" });
  await large;
  await clock.sleep(intervalMs);
  const reopened = await open(disk.crash({ survival: 0 }), clock);
  expect(await reopened.scan().nextMany(9)).toHaveLength(2);
  await reopened.close();
  await engine.close();
});

test.each([false, true])("close reports a failed sync unless a put has (put: %s)", async (puts) => {
  const disk = new MemoryDisk();
  const clock = new ModelClock();
  const engine = await open(disk, clock);
  await engine.put("key", "acknowledged");
  disk.failAt(disk.operations + 1, "EIO");
  while (engine.stats().backgroundError === undefined) await clock.sleep(intervalMs);
  const failing = puts ? engine.put("later", "") : engine.close();
  await expect(failing).rejects.toMatchObject({ code: "LOG_FAILED" });
  if (puts) await engine.close();
});
