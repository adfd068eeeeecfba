/** Tests validation of options and byte arrays passed to engine methods. */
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
  const env = { disk, clock, workers: inlineWorkers(disk, clock) };
  const newIdentity = () => ({ databaseId: "00".repeat(16), hashSeed: 7 });
  engine = await openWithEnv(env, "/db", {}, { memoryBytes: 1 << 26, newIdentity });
});

afterEach(() => engine.close());

test("an unknown option is rejected", async () => {
  const untyped = (options: object) => options as never;
  const optionError = expect.objectContaining({
    code: "OPTION_INVALID",
    message: expect.stringMatching(/^unknown option pre.*; valid options: /),
  });
  expect(() => engine.scan(untyped({ prefx: "a" }))).toThrow(optionError);
  expect(() => engine.approximateBytes(untyped({ prefx: "a" }))).toThrow(optionError);
  expect(() => engine.getSync("a", untyped({ pre: 1 }))).toThrow(optionError);
  await expect(engine.get("a", untyped({ pre: 1 }))).rejects.toEqual(optionError);
  await expect(engine.compact(untyped({ prefx: "a" }))).rejects.toEqual(optionError);
  await expect(engine.put("a", "b", untyped({ sync: true, pre: 1 }))).rejects.toEqual(optionError);
  await expect(engine.delete("a", untyped({ pre: 1 }))).rejects.toEqual(optionError);
  await expect(engine.batch([], untyped({ pre: 1 }))).rejects.toEqual(optionError);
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

test("a scan takes Infinity as its limit and as a count", async () => {
  await engine.put("a", "1");
  const scan = engine.scan({ limit: Infinity });
  expect(await scan.nextMany(Infinity)).toHaveLength(1);
  await scan.close();
});
