// Prints the keys of one Redis database as NDJSON for `kvctl import`. See docs/migration.md.
import { once } from "node:events";
import { Redis } from "ioredis";

const [url] = process.argv.slice(2);
if (url === undefined) {
  console.error("usage: node export.mjs redis://HOST:PORT/DATABASE");
  process.exit(2);
}

const base64 = (bytes) => bytes.toString("base64");
const toArray = (items) => items.map(base64);
const toObject = (items) =>
  Object.fromEntries(
    items.flatMap((item, i) => (i % 2 ? [] : [[base64(item), base64(items[i + 1])]])),
  );

/** For each type: the field of the line, its formatter, and the command that reads the value. */
const readers = {
  string: ["valueBase64", base64, "GET"],
  hash: ["hashBase64", toObject, "HGETALL"],
  list: ["listBase64", toArray, "LRANGE", 0, -1],
  set: ["setBase64", toArray, "SMEMBERS"],
  zset: ["zsetBase64", toObject, "ZRANGE", 0, -1, "WITHSCORES"],
};

async function formatLine(key) {
  const type = await redis.type(key);
  if (type === "none") return "";
  if (!Object.hasOwn(readers, type)) {
    console.error(`skipped the ${type} ${JSON.stringify(key.toString())}`);
    process.exitCode = 1;
    return "";
  }
  const [field, format, command, ...args] = readers[type];
  const [value, ttlMs] = await Promise.all([
    redis.callBuffer(command, key, ...args),
    redis.pttl(key),
  ]);
  // The key expired after the scan returned it.
  if (ttlMs === -2) return "";
  const expiresAt = ttlMs === -1 ? null : Date.now() + ttlMs;
  return `${JSON.stringify({ keyBase64: base64(key), [field]: format(value), expiresAt })}\n`;
}

// RESP2 returns hashes and scores as flat arrays of strings.
const redis = new Redis(url, { protocol: 2, retryStrategy: null });
for await (const keys of redis.scanBufferStream({ count: 100 })) {
  const lines = await Promise.all(keys.map(formatLine));
  if (!process.stdout.write(lines.join(""))) await once(process.stdout, "drain");
}
await redis.quit();
