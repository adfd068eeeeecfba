/** Checks watches in a cluster of mixed releases. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";

/** Checks that a watch of `bucket` shows the earlier and later writes of `writer`. */
export async function checkWatchesWork(bucket, writer) {
  const prefix = `${randomUUID()}/`;
  const [earlier, later] = [`${prefix}earlier`, `${prefix}later`];
  await writer.put(earlier, "1", { strict: true });
  const watch = bucket.watch({ prefix, keyEncoding: "utf8", valueEncoding: "utf8" });
  const expectEvent = async (...expected) => {
    const { type, key, value } = (await watch.next()).value;
    assert.deepEqual([type, key, value].filter(Boolean), expected);
  };
  try {
    await expectEvent("reset");
    await expectEvent("put", earlier, "1");
    await expectEvent("ready");
    const { context } = await writer.put(later, "2");
    await expectEvent("put", later, "2");
    await writer.delete(later, { context });
    await expectEvent("delete", later);
  } finally {
    await watch.return();
  }
}
