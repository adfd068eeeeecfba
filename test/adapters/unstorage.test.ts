import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { type EverwriteDriver, everwriteDriver } from "../../src/adapters/unstorage.ts";
import { ClusterError, open } from "../../src/index.ts";
import { skipOnWindows } from "../support/skips.ts";
// Compiles the server before the first test, whose timeout would otherwise include that.
import "../../src/server/server.ts";

function driverOf(input: Parameters<typeof everwriteDriver>[0]): EverwriteDriver {
  const driver = everwriteDriver(input);
  onTestFinished(() => driver.dispose());
  return driver;
}

test("items are written, read in order and removed", async () => {
  const driver = driverOf(":memory:");
  await driver.setItem("a", "");
  await driver.setItems([{ key: "b", value: "2" }]);
  expect([await driver.getItem("a"), await driver.hasItem("a")]).toEqual(["", true]);
  await driver.removeItem("a");
  expect([await driver.getItem("a"), await driver.hasItem("a")]).toEqual([null, false]);
  expect(await driver.getItems([{ key: "b" }, { key: "a" }])).toEqual([
    { key: "b", value: "2" },
    { key: "a", value: null },
  ]);
});

test("raw items keep their bytes", async () => {
  const driver = driverOf(":memory:");
  const { buffer } = Uint8Array.of(0, 255, 128);
  await driver.setItemRaw("whole", buffer);
  await driver.setItemRaw("part", new DataView(buffer, 1, 1));
  const read = await Promise.all(["whole", "part", "absent"].map(driver.getItemRaw));
  expect(read).toEqual([Buffer.of(0, 255, 128), Buffer.of(255), null]);
  expect(await driver.getItem("whole")).toBe("\0\ufffd\ufffd");
  expect(await driver.getItems([{ key: "part" }])).toEqual([{ key: "part", value: "\ufffd" }]);
  await expect(driver.setItemRaw("a", {})).rejects.toThrow("a raw item must be a string or bytes");
});

test("an item's TTL in seconds overrides the batch's and the driver's", async () => {
  await using db = await open(":memory:");
  const driver = driverOf({ location: db, ttl: 60 });
  await driver.setItem("a", "");
  await driver.setItems(
    [
      { key: "b", value: "" },
      { key: "c", value: "", options: { ttl: 180 } },
    ],
    { ttl: 120 },
  );
  await driver.setItemRaw("d", "", { ttl: 0 });
  const ttls = await Promise.all([..."abcd"].map((key) => db.ttl(`unstorage::${key}`)));
  expect(ttls.map((ms) => Math.ceil(ms! / 60_000))).toEqual([1, 2, 3, Number.POSITIVE_INFINITY]);
});

test("getKeys and clear cover only the driver's base", async () => {
  await using db = await open(":memory:");
  await db.set("own", 1);
  const drivers = [undefined, "a", "a:b"].map((base) => driverOf({ location: db, base }));
  for (const driver of drivers)
    await driver.setItems(["b:1", "c"].map((key) => ({ key, value: "" })));
  for (const driver of drivers) {
    expect(await driver.getKeys("b:")).toEqual(["b:1"]);
    await driver.clear("b:");
    expect(await driver.getKeys()).toEqual(["c"]);
    await driver.clear();
  }
  expect(await db.keys().toArray()).toEqual(["own"]);
});

test("watch reports the later changes of its base until dispose", async () => {
  await using db = await open(":memory:");
  const [watched, writer, other] = ["a", "a", "b"].map((base) => driverOf({ location: db, base }));
  await writer!.setItem("old", "1");
  const events: string[] = [];
  await watched!.watch((change, key) => events.push(`${change} ${key}`));
  await other!.setItem("foreign", "1");
  await writer!.setItem("new", "1");
  await expect.poll(() => events).toEqual(["update new"]);
  await writer!.removeItem("old");
  await expect.poll(() => events).toEqual(["update new", "remove old"]);
  await watched!.dispose();
  const later: string[] = [];
  await writer!.watch((_, key) => later.push(key));
  await writer!.setItem("last", "1");
  await expect.poll(() => later).toEqual(["last"]);
  expect(events).toHaveLength(2);
});

test("the driver ignores Nitro's driver option, and refuses a misspelt one", async () => {
  const mount = { driver: "everwrite/unstorage", location: ":memory:" };
  expect(await driverOf(mount).getKeys()).toEqual([]);
  const misspelt = { ...mount, bukcet: "cache" };
  await expect(driverOf(misspelt).getKeys()).rejects.toThrow("no option bukcet");
});

test("getMeta returns the write time and the size", async () => {
  await using db = await open(":memory:", { valueEncoding: "utf8" });
  const driver = driverOf(db);
  await driver.setItem("a", "é");
  const mtime = new Date((await db.get("unstorage::a")).written[0]!.time);
  expect([await driver.getMeta("a"), await driver.getMeta("b")]).toEqual([
    { mtime, size: 2 },
    null,
  ]);
  expect(mtime.getFullYear()).toBeGreaterThan(2020);
});

test.each([
  ["a short base", "app"],
  ["a long base", "b".repeat(1_100)],
])("long keys are listed, watched and cleared by any prefix, under %s", async (_, base) => {
  await using db = await open(":memory:");
  const [driver, other] = [base, `${base}2`].map((each) => driverOf({ location: db, base: each }));
  const start = `dir:${"€".repeat(400)}`;
  const [a, b] = [`${start}:a:\n`, `${start}:b:1`];
  const events: string[] = [];
  await driver!.watch((change, key) => events.push(`${change} ${key}`));
  await other!.setItem(a, "other");
  await driver!.setItemRaw(a, Buffer.of(10, 255));
  await expect.poll(() => events).toEqual([`update ${a}`]);
  await driver!.setItems([b, "short"].map((key) => ({ key, value: "text" })));
  expect(await driver!.getItemRaw(a)).toEqual(Buffer.of(10, 255));
  expect((await driver!.getKeys("dir:")).sort()).toEqual([a, b]);
  expect(await driver!.getKeys(`${start}:b:`)).toEqual([b]);
  await driver!.clear(`${start}:a:`);
  await expect.poll(() => events).toContain(`remove ${a}`);
  expect((await driver!.getKeys()).sort()).toEqual([b, "short"]);
  await driver!.clear();
  expect([await db.keys().toArray(), await other!.getKeys()]).toEqual([[expect.any(String)], [a]]);
});

test("a key that equals the stored form of a long key is another item", async () => {
  await using db = await open(":memory:");
  const [driver, long] = [driverOf(db), "k".repeat(2_000)];
  await driver.setItem(long, "1");
  const similar = (await db.keys().toArray())[0]!.slice("unstorage::".length);
  await driver.setItem(similar, "2");
  expect([await driver.getItem(long), await driver.getItem(similar)]).toEqual(["1", "2"]);
});

const tooLarge = "v".repeat(2 << 20);

test.each<[string, (driver: EverwriteDriver) => Promise<void>]>([
  ["setItem", (driver) => driver.setItem("a", tooLarge)],
  ["setItems", (driver) => driver.setItems([{ key: "a", value: tooLarge }])],
  ["setItemRaw", (driver) => driver.setItemRaw("a", {})],
  ["a TTL", (driver) => driver.setItem("a", "new", { ttl: Number.NaN })],
])("a refusal of %s keeps the old item", async (_, write) => {
  const driver = driverOf(":memory:");
  await driver.setItem("a", "old");
  const [refused, read] = await Promise.allSettled([write(driver), driver.getItem("a")]);
  expect([refused.status, read]).toEqual(["rejected", { status: "fulfilled", value: "old" }]);
  expect([await driver.getItem("a"), await driver.getKeys()]).toEqual(["old", ["a"]]);
});

test("an item stays visible after a refused setItem or removeItem", async () => {
  await using db = await open(":memory:");
  const refuse = () => Promise.reject(new ClusterError("FORBIDDEN", "the role is read"));
  const driver = driverOf({ ...db, set: refuse, delete: refuse, deleteMany: refuse });
  await driverOf(db).setItems([..."ab"].map((key) => ({ key, value: "old" })));
  await expect(driver.setItem("a", "new")).rejects.toMatchObject({ code: "FORBIDDEN" });
  await expect(driver.removeItem("b")).rejects.toMatchObject({ code: "FORBIDDEN" });
  expect([await driver.getItem("a"), await driver.hasItem("b")]).toEqual(["old", true]);
});

test(
  "drivers reopen a deleted directory without a failed call, and their watches continue",
  skipOnWindows("open files cannot be deleted"),
  async () => {
    const parent = mkdtempSync(join(tmpdir(), "everwrite-adapter-"));
    onTestFinished(() => rmSync(parent, { recursive: true }));
    const location = join(parent, "cache");
    const [holder, opener] = [driverOf(location), driverOf(location)];
    await holder.setItem("old", "1");
    const events: string[] = [];
    await opener.watch((change, key) => events.push(`${change} ${key}`));
    rmSync(location, { recursive: true });
    const writes = ["1", "2", "3"].map((value) => holder.setItem("new", value));
    const reads = ["old", "new"].map((key) => holder.getItem(key));
    expect((await Promise.all([...reads, ...writes])).slice(0, 2)).toEqual([null, "3"]);
    await holder.setItem("last", "1");
    expect(await opener.getItem("last")).toBe("1");
    await expect.poll(() => events).toEqual(expect.arrayContaining(["remove old", "update last"]));
  },
);
