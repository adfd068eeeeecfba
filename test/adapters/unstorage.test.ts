import { expect, onTestFinished, test } from "vitest";
import { type EverwriteDriver, everwriteDriver } from "../../src/adapters/unstorage.ts";
import { open } from "../../src/index.ts";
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
  await expect(driver.getItem("whole")).rejects.toMatchObject({ code: "VALUE_ENCODING" });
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
