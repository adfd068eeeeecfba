import { expect, onTestFinished, test } from "vitest";
import { openVolatileEngine } from "../../../native-free-engine/online-repair.ts";
import { tombstoneFlagOf } from "../../../src/store/listings/tombstone-share.ts";

test("the engine's tombstones count once a scan has passed them", async () => {
  const engine = await openVolatileEngine("volatile", {});
  onTestFinished(() => engine.close());
  const keys = Array.from({ length: 150 }, (_, i) => Uint8Array.of(i));
  await Promise.all(keys.map((key) => engine.put(key, key)));
  await Promise.all(keys.slice(1, -1).map((key) => engine.delete(key)));
  const scan = engine.scan();
  expect(tombstoneFlagOf(scan, 0, 0)).toBeUndefined();
  expect(await scan.nextMany(2)).toHaveLength(2);
  expect(tombstoneFlagOf(scan, 0, 2)).toEqual({ isMostlyTombstones: true });
  expect(tombstoneFlagOf(scan, 0, 148)).toBeUndefined();
  await scan.close();
});
