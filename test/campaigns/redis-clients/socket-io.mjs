/**
 * Runs a Socket.IO server for each Redis library and node, and checks broadcasts before and after a
 * rolling restart. An error reply ends this process, because the adapter handles no rejection.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { setTimeout } from "node:timers/promises";

const load = (name) => import(name);
const [{ Server }, { io }, { createAdapter }] = await Promise.all(
  ["socket.io", "socket.io-client", "@socket.io/redis-adapter"].map(load),
);
const urls = process.argv.slice(2);
const timeoutMs = 30_000;
/** Frequent attempts reach a node between the opening of its port and the end of its startup. */
const reconnectDelayMs = () => 10;
/** Leaves room for the adapter's header. */
const largeText = "x".repeat((8 << 20) - 1_024);

async function connectRedis(library, url) {
  const { createClient, Redis } = await load(library);
  const client =
    library === "redis"
      ? createClient({ url, socket: { reconnectStrategy: reconnectDelayMs } })
      : new Redis(url, { retryStrategy: reconnectDelayMs, lazyConnect: true });
  // Each refused connection is an error event.
  await client.on("error", () => {}).connect();
  return client;
}

async function startServer(library, url) {
  const clients = [await connectRedis(library, url), await connectRedis(library, url)];
  const http = createServer().listen(0, "127.0.0.1");
  const server = new Server(http, { adapter: createAdapter(...clients, { key: library }) });
  await once(http, "listening");
  const viewer = io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
  await once(viewer, "connect");
  return { server, viewer };
}

/** Broadcasts through each server, and expects the text at the viewers of all. */
async function checkBroadcasts(peers, text) {
  const signal = AbortSignal.timeout(timeoutMs);
  for (const { server } of peers) {
    while ((await server.of("/").adapter.serverCount()) < peers.length)
      await setTimeout(20, undefined, { signal });
    const arrivals = peers.map(({ viewer }) => once(viewer, "news", { signal }));
    server.emit("news", text);
    for (const [received] of await Promise.all(arrivals)) assert.ok(received === text);
  }
}

const peersByLibrary = new Map();
for (const library of ["ioredis", "ioredis6", "redis"]) {
  const peers = await Promise.all(urls.map((url) => startServer(library, url)));
  await checkBroadcasts(peers, "before");
  peersByLibrary.set(library, peers);
}
console.log("competing");
await once(process.stdin.resume(), "end");
for (const [library, peers] of peersByLibrary) {
  const { name, version } = JSON.parse(
    readFileSync(new URL(`node_modules/${library}/package.json`, import.meta.url)),
  );
  const subject = `Socket.IO with ${name} ${version}`;
  try {
    for (const text of ["after", largeText]) await checkBroadcasts(peers, text);
    console.log(`ok ${subject}: small and 8 MiB broadcasts arrive after a rolling restart`);
  } catch (error) {
    console.log(`FAILED ${subject}: ${error}`);
  }
}
process.exit();
