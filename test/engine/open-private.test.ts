/** A private view of a database. */
import { expect, onTestFinished, test } from "vitest";
import { openEngine } from "../../native-free-engine/index.ts";
import { PrivateView } from "../../native-free-engine/open-private.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { directoryContents } from "../support/directory-contents.ts";

test("a view keeps its writes in memory, up to a limit", async () => {
  const path = scratch();
  await (await openEngine(path)).close();
  const before = directoryContents(path);
  const view = new PrivateView(4 << 20);
  const engine = await view.open(path, { memtableBytes: 1 << 20 });
  onTestFinished(() => engine.close());
  const value = new Uint8Array(256 << 10).fill(7);
  let count = 0;
  const putUpTo = async (end: number): Promise<void> => {
    for (; count < end; count++) await engine.put(`k${count}`, value, { sync: true });
  };
  await putUpTo(4);
  expect(view.isOutdated()).toBe(false);
  await putUpTo(16);
  expect(view.isOutdated()).toBe(true);
  await expect(putUpTo(48)).rejects.toMatchObject({ code: "DISK_FULL" });
  expect(await engine.get("k0")).toEqual(value);
  for (const call of [() => engine.flush(), () => engine.compact()])
    await expect(call()).rejects.toMatchObject({ code: "READ_ONLY" });
  await engine.close();
  expect(directoryContents(path)).toEqual(before);
});

test("each write of another engine outdates a view, also in a preallocated WAL", async () => {
  const path = scratch();
  await using writer = await openEngine(path, { durability: "sync" });
  for (const key of ["first", "second", "third"]) {
    const view = new PrivateView();
    await using engine = await view.open(path, {});
    expect(view.isOutdated()).toBe(false);
    await writer.put(key, "1");
    expect([view.isOutdated(), await engine.has(key)]).toEqual([true, false]);
  }
});
