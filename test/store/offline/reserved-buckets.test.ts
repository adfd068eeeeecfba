/** The search for data that release 0.6.0 stored under the name of a row bucket. */

import { expect, test } from "vitest";
import { withWholeKeyToken } from "../../../src/model/base/key.ts";
import { encodeIndexKey } from "../../../src/store/encoding/keyspace.ts";
import {
  deleteReservedBucket,
  findReservedBuckets,
} from "../../../src/store/offline/reserved-buckets.ts";
import { closeStore, keyFrom, openStore, remoteWrite, runWork } from "../store-fixture.ts";

const oldKey = (name: string, bucket: string) => withWholeKeyToken(keyFrom(name, bucket));
const keysOf = (count: number, keyAt: (name: string) => object) =>
  Array.from({ length: count }, (_, n) => keyAt(`a/${n}`));

test("finds old hints and values, also behind several batches of other keys", async () => {
  const opened = await openStore(undefined, { protocol: 7 });
  const { store, engine } = opened;
  await store.ready();
  const merge = (keys: object[], versions = remoteWrite("v")) =>
    runWork(store, { kind: "merge", entries: keys.map((key) => ({ key, versions })), round: 0 });
  const find = () => findReservedBuckets(engine, Date.now());
  const tombstone = remoteWrite(undefined);

  await merge(keysOf(600, (name) => keyFrom(name, "other")));
  await merge(keysOf(600, (name) => keyFrom(name, "x@rows")));
  await merge([oldKey("deleted", "x@rows")], tombstone);
  expect(await find()).toEqual([]);

  await merge([oldKey("z", "x@rows")]);
  await engine.put(encodeIndexKey(oldKey("z", "x@rows")), "");
  const entry = { key: oldKey("a/1", "hinted@rows"), versions: tombstone };
  await runWork(store, { kind: "store-hints", targets: [2], entry });
  expect(await find()).toEqual(["hinted@rows", "x@rows"]);
  expect(await deleteReservedBucket(engine, "hinted@rows")).toBe(1);
  expect(await find()).toEqual(["x@rows"]);
  await closeStore(opened);
});
