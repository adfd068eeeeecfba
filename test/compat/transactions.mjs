/** Checks transactions in a cluster of mixed releases. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";

/**
 * Checks that transactions on a consistent `bucket` see the writes of `released`, an old client's
 * handle of it, and the reverse. Uses enough keys that every node leads some.
 */
export async function checkTransactionsWork(bucket, released) {
  const keys = Array.from({ length: 12 }, () => randomUUID());
  const readAll = () =>
    Promise.all(keys.map(async (key) => `${Buffer.from((await released.get(key)).value)}`));
  const expectAll = async (value) => assert.deepEqual(await readAll(), Array(12).fill(value));
  for (const key of keys) await released.put(key, "10");
  const read = await bucket.atomic(keys.map((key) => ({ type: "get", key })));
  const sets = (value) =>
    keys.map((key, i) => ({ type: "set", key, value, ifVersion: read[i].version }));
  await bucket.atomic(sets("20"));
  await expectAll("20");
  const increments = keys.map((key) => ({ type: "increment", key, by: 1 }));
  await assert.rejects(bucket.atomic([...increments, ...sets("0")]), {
    code: "PRECONDITION_FAILED",
    index: keys.length,
  });
  await expectAll("20");
  for (const key of keys)
    await released.put(key, "30", { context: (await released.get(key)).context });
  await bucket.atomic(increments);
  await expectAll("31");
}
