/** Checks of transactions before and after the last member of a cluster is upgraded. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { waitFor } from "../support/wait-for.mjs";

/** `bucket` need not exist: the protocol is checked first. */
export async function checkTransactionsRefused(bucket) {
  const key = randomUUID();
  const refusal = { code: "PROTOCOL_UNSUPPORTED", applied: "no" };
  await assert.rejects(bucket.atomic([{ type: "get", key }]), refusal);
  await assert.rejects(bucket.atomic([{ type: "set", key, value: "refused" }]), refusal);
  assert.deepEqual((await bucket.get(key)).values, []);
}

/** Sends a transaction over HTTP, which no client refuses first. The node must be upgraded. */
export async function checkHttpTransactionRefused(address, bucket) {
  const response = await fetch(`http://${address}/v1/atomic?bucket=${bucket}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ operations: [{ type: "increment", key: randomUUID(), by: 1 }] }),
  });
  assert.equal((await response.json()).code, "PROTOCOL_UNSUPPORTED");
}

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
  const gets = keys.map((key) => ({ type: "get", key }));
  let read;
  // The client refuses the call until it receives the new ring. Any other error fails the check.
  await waitFor("the client to learn of the upgrade", async () => {
    read = await bucket
      .atomic(gets)
      .catch((error) => assert.equal(error.code, "PROTOCOL_UNSUPPORTED", error.message));
    return read !== undefined;
  });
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
