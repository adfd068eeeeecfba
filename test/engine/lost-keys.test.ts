/** An engine whose compaction finds a damaged table stays writable, and fails reads of the lost keys. */
import { expect, onTestFinished, test, vi } from "vitest";
import { openEngine, salvageEngine, verifyEngine } from "../../native-free-engine/index.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { damageNewest, flipBit } from "../support/damaged-directory.ts";

const keys = Array.from({ length: 1_000 }, (_, i) => `key ${String(i).padStart(4, "0")}`);
const value = "current".padEnd(100);
const corruption = { code: "CORRUPTION" };

function open(path: string) {
  const options = { workers: false, compression: "none" } as const;
  return openEngine<string, string>(path, {
    ...options,
    keyEncoding: "utf8",
    valueEncoding: "utf8",
  });
}

/** Damages a table that overwrites an older one, and writes until a compaction has found it. */
async function createQuarantined() {
  const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  const path = scratch();
  const first = await open(path);
  await first.putMany(keys.map((key) => [key, "old"]));
  await first.compact();
  await first.putMany(keys.map((key) => [key, value]));
  await first.flush();
  await first.close();
  const file = damageNewest(path, /\.sst$/, flipBit(0.5));
  await using db = await open(path);
  for (let i = 0; i < 12; i++) {
    await db.putMany([keys[0]!, keys.at(-1)!].map((key) => [key, value]));
    await db.flush();
  }
  const warning = [expect.stringContaining(file), { code: "EVERWRITE_TABLE_DAMAGED" }];
  await expect.poll(() => warn.mock.calls).toEqual([warning]);
  const results = await Promise.all(keys.map((key) => db.get(key).catch(({ code }) => code)));
  expect(new Set(results)).toEqual(new Set([value, "CORRUPTION"]));
  return { path, file, lost: keys.filter((_, i) => results[i] !== value) };
}

test("lost keys fail until they are written again, also after a compaction", async () => {
  const { path, lost } = await createQuarantined();
  await using db = await open(path);
  await db.put(lost[0]!, "again");
  await db.delete(lost[1]!);
  await db.compact();
  expect(await db.getMany(lost.slice(0, 2))).toEqual(["again", undefined]);
  const key = lost[2]!;
  expect(() => db.getSync(key)).toThrow("lost with a damaged file");
  await expect(async () => db.has(key)).rejects.toMatchObject(corruption);
  await expect(db.getMany(keys)).rejects.toMatchObject(corruption);
  await expect(db.checkpoint(scratch())).rejects.toMatchObject(corruption);
});

test("a scan fails only when it reaches the lost range", async () => {
  const { path, lost } = await createQuarantined();
  await using db = await open(path);
  const [before, after] = [keys.indexOf(lost[0]!), keys.indexOf(lost.at(-1)!) + 1];
  for (const reverse of [false, true])
    await expect(db.keys({ reverse }).toArray()).rejects.toMatchObject(corruption);
  await expect(db.keys({ prefix: lost[1]! }).toArray()).rejects.toMatchObject(corruption);
  expect(await db.keys({ limit: before }).toArray()).toEqual(keys.slice(0, before));
  expect(await db.keys({ gte: keys[after]! }).toArray()).toEqual(keys.slice(after));
  for (const [reverse, target, rest] of [
    [false, after, keys.slice(after)],
    [true, before - 1, keys.slice(0, before).reverse()],
  ] as const) {
    const scan = db.keys({ reverse });
    scan.seek(lost[1]!);
    await expect(scan.nextMany(1)).rejects.toMatchObject(corruption);
    scan.seek(keys[target]!);
    expect(await scan.toArray()).toEqual(rest);
  }
});

test("verify reports the lost keys until a salvage gives them up", async () => {
  const { path, file, lost } = await createQuarantined();
  expect(await verifyEngine(path)).toMatchObject({ ok: false, problems: [{ file }] });
  expect((await salvageEngine(path)).lost).toEqual([{ file, offset: 0, bytes: 0 }]);
  expect(await verifyEngine(path)).toMatchObject({ ok: true });
  await using db = await open(path);
  expect(await db.keys().toArray()).toEqual(keys.filter((key) => !lost.includes(key)));
});
