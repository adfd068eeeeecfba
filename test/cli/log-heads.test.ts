/** The heads of logs in an import or a restore. */
import { expect, onTestFinished, test, vi } from "vitest";
import { ClusterWriter } from "../../bin/data/cluster-writer.ts";
import { SetBatcher } from "../../bin/data/set-batcher.ts";
import { scopeKey } from "../../src/client/key-scope.ts";
import { open } from "../../src/index.ts";
import { logIds } from "../../src/model/ring/features.ts";

const options = { onlyBucket: "main", isBlind: false, r: undefined, w: undefined, strict: true };
const entryKey = (number) => `news/${`${number}`.padStart(16, "0")}`;

/** Imports a log of three entries, and calls `duringImport` while only the second entry is missing. */
async function importLog(db, duringImport) {
  const writer = new ClusterWriter(db.client, { imported: 0, expired: 0 }, options);
  writer.add({ type: "put", key: "news", value: "3" });
  for (const number of [1, 3]) writer.add({ type: "put", key: entryKey(number), value: "old" });
  await expect.poll(() => db.count()).toBe(3);
  await duringImport();
  writer.add({ type: "put", key: entryKey(2), value: "old" });
  await writer.finish();
}

test.each(["never", "during the import", "after the import"])(
  "a follower that has passed a missing entry of an import fails (append: %s)",
  async (append) => {
    await using db = await open(":memory:", { valueEncoding: "utf8" });
    const follower = db.readLog("news", { follow: true })[Symbol.asyncIterator]();
    const next = async () => (await follower.next()).value[0];
    await importLog(db, async () => {
      if (append === "during the import") expect(await db.append("news", "new")).toBe(4);
      expect([await next(), await next()]).toEqual([1, 3]);
      if (append === "during the import") expect(await next()).toBe(4);
    });
    if (append === "after the import") await db.append("news", "new");
    await expect(next()).rejects.toMatchObject({ code: "RANGE_INVALID" });
    const values = (await db.readLog("news").toArray()).map(([, value]) => value);
    expect(values).toEqual(["old", "old", "old", ...(append === "never" ? [] : ["new"])]);
  },
);

test("an import writes a log's head before its entries, and keeps the head's TTL", async () => {
  await using db = await open(":memory:", { valueEncoding: "utf8" });
  const [expiresAt, keys] = [Date.now() + 600_000, ["news", entryKey(1), entryKey(2)]];
  const { add } = SetBatcher.prototype;
  const headsAtEntries = [];
  using _ = vi.spyOn(SetBatcher.prototype, "add").mockImplementation(async function (bucket, set) {
    if (set.key !== "news") headsAtEntries.push(await db.getNumber("news"));
    return add.call(this, bucket, set);
  });
  const writer = new ClusterWriter(db.client, { imported: 0, expired: 0 }, options);
  for (const key of keys) writer.add({ type: "put", key, value: "2", expiries: [expiresAt] });
  await writer.finish();
  expect(headsAtEntries).toEqual([2, 2]);
  expect((await db.get("news")).expiries).toEqual([expiresAt]);
});

test.each([
  [false, 5],
  [true, 3],
])(
  "without log IDs and with deletesNewerKeys %s, a head of 5 becomes %d",
  async (deletesNewerKeys, head) => {
    await using db = await open(":memory:", { valueEncoding: "utf8" });
    for (const value of "abcde") await db.append("news", value);
    await db.set("visits", "5");
    const { deps } = db.client[scopeKey];
    const ring = vi.spyOn(deps, "ring");
    ring.mockReturnValue({ ...deps.ring(), protocol: logIds.protocol - 1 });
    onTestFinished(() => ring.mockRestore());
    const counts = { imported: 0, expired: 0 };
    const writer = new ClusterWriter(db.client, counts, { ...options, deletesNewerKeys });
    // The second key takes the path of a bucket whose settings are known.
    for (const key of ["visits", "news"]) {
      writer.add({ type: "put", key, value: "3" });
      await writer.finish();
    }
    expect([await db.getNumber("news"), await db.getNumber("visits")]).toEqual([head, 3]);
  },
);
