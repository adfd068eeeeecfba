/** Writes through `open` or an adapter until the database has flushed and compacted. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { open } from "everwrite";

/** The smallest memtable, so that a megabyte causes enough flushes for a compaction. */
export const nodeSettings = { memtableBytes: 65_536 };

const keys = Array.from({ length: 1_000 }, (_, index) => `key-${(index * 7) % 1_000}`);
const keysPerBatch = 50;
const valueFor = (key) => key.padEnd(1_000, ".");

/**
 * `store` holds `directory`. It has `setMany`, which takes pairs, and `get`, which resolves with a
 * value.
 */
export async function checkStore(directory, store) {
  for (let at = 0; at < keys.length; at += keysPerBatch)
    await store.setMany(keys.slice(at, at + keysPerBatch).map((key) => [key, valueFor(key)]));

  // A second opener, as after a hot reload, makes the holder load HTTP and WebSocket code.
  const second = await open(directory);
  try {
    const deadline = performance.now() + 60_000;
    for (;;) {
      const { engine } = await second.client.admin("stats");
      if (engine.flushes > 0 && engine.compactions > 0) break;
      assert.ok(performance.now() < deadline, `no compaction: ${JSON.stringify(engine)}`);
      await sleep(100);
    }
  } finally {
    await second.close();
  }

  assert.deepEqual(await Promise.all(keys.map((key) => store.get(key))), keys.map(valueFor));
}
