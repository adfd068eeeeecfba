/** Validation of options and byte arrays passed to engine methods. */
import { runInNewContext } from "node:vm";
import { afterEach, beforeEach, expect, test } from "vitest";
import type { Engine } from "../../native-free-engine/api.ts";
import { inlineWorkers } from "../../native-free-engine/compaction/workers.ts";
import { openWithEnv } from "../../native-free-engine/open.ts";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { ModelClock } from "../support/model-clock.ts";

let engine: Engine;

beforeEach(async () => {
  const disk = new MemoryDisk();
  const clock = new ModelClock();
  const world = { disk, clock, workers: inlineWorkers(disk, clock) };
  const newIdentity = () => ({ databaseId: "00".repeat(16), hashSeed: 7 });
  engine = await openWithEnv(world, "/db", {}, { memoryBytes: 1 << 26, newIdentity });
});

afterEach(() => engine.close());

test("an unknown option is rejected", async () => {
  const given = (options: object) => options as never;
  const refused = expect.objectContaining({
    code: "OPTION_INVALID",
    message: expect.stringMatching(/^unknown option pre.*; valid options: /),
  });
  expect(() => engine.scan(given({ prefix: "a" }))).toThrow(refused);
  expect(() => engine.approximateBytes(given({ prefix: "a" }))).toThrow(refused);
  expect(() => engine.getSync("a", given({ pre: 1 }))).toThrow(refused);
  await expect(engine.get("a", given({ pre: 1 }))).rejects.toEqual(refused);
  await expect(engine.compact(given({ prefix: "a" }))).rejects.toEqual(refused);
  await expect(engine.put("a", "b", given({ sync: true, pre: 1 }))).rejects.toEqual(refused);
  await expect(engine.delete("a", given({ pre: 1 }))).rejects.toEqual(refused);
  await expect(engine.batch([], given({ pre: 1 }))).rejects.toEqual(refused);
  expect(await engine.has("a")).toBe(false);
});

test("a Uint8Array from another realm is accepted", async () => {
  const foreign: Uint8Array = runInNewContext("new Uint8Array([65, 66])");
  expect(foreign).not.toBeInstanceOf(Uint8Array);
  await engine.put(foreign, foreign);
  await engine.batch([{ type: "put", key: "CD", value: foreign }]);
  expect(Buffer.from((await engine.get(foreign)) ?? []).toString()).toBe("AB");
  expect(Buffer.from((await engine.get("CD")) ?? []).toString()).toBe("AB");
});
