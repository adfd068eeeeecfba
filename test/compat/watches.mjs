/** Checks of watches before and after the last member of a cluster is upgraded. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { waitFor } from "../support/wait-for.mjs";

export async function checkWatchesRefused(bucket) {
  for (const selection of [{ key: "key" }, { prefix: "" }])
    await assert.rejects(bucket.watch(selection).next(), { code: "PROTOCOL_UNSUPPORTED" });
}

/** Checks that a watch of `bucket` shows the earlier and later writes of `writer`. */
export async function checkWatchesWork(bucket, writer) {
  const prefix = `${randomUUID()}/`;
  const [earlier, later] = [`${prefix}earlier`, `${prefix}later`];
  await writer.put(earlier, "1", { strict: true });
  let watch;
  // The client refuses the call until it receives the new ring. Any other error fails the check.
  await waitFor("the client to learn of the upgrade", () => {
    watch = bucket.watch({ prefix, keyEncoding: "utf8", valueEncoding: "utf8" });
    return watch.next().then(
      ({ value }) => value.type === "reset",
      (error) => assert.equal(error.code, "PROTOCOL_UNSUPPORTED"),
    );
  });
  const expectEvent = async (...expected) => {
    const { type, key, value } = (await watch.next()).value;
    assert.deepEqual([type, key, value].filter(Boolean), expected);
  };
  try {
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
