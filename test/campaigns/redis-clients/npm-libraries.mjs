/**
 * Checks Redis libraries from npm. It prints "competing" once every lock and limiter is in use, and
 * takes the end of its input as the sign that a node was killed. main.mjs installs the packages.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { setTimeout } from "node:timers/promises";

const load = (name) => import(name);
const [{ createClient }, { Redis }, { default: express }] = await Promise.all(
  ["redis", "ioredis", "express"].map(load),
);
const urls = process.argv.slice(2);
const range = (count) => Array.from({ length: count }, (_, i) => i);
const nodeRedis = await Promise.all(urls.map((url) => createClient({ url }).connect()));
const ioredis = urls.map((url) => new Redis(url));
/** With this many keys, the killed node leads some of them. */
const keys = range(10).map((i) => `key${i}`);
const limit = 30;
const lockMs = 8_000;
const killed = once(process.stdin.resume(), "end");
let isKilled = false;
void killed.then(() => {
  isKilled = true;
});

async function listen(app) {
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}/`;
}

/** Writes through one node, and after the kill reads through the other. */
async function checkCache(ready, [first, second]) {
  for (const key of keys) await first.set(key, { key });
  ready();
  await killed;
  for (const key of keys) assert.deepEqual(await second.get(key), { key });
}

/** `admit(node, key)` resolves with true or false, and may reject while a node is killed. */
async function checkLimiter(ready, admit) {
  const counts = { admitted: 0, failed: 0 };
  const exhaust = async (key) => {
    let [admitted, failed, refused] = [0, 0, 0];
    const work = async (node) => {
      while (refused < 4) {
        const result = await admit(node, key).catch(() => undefined);
        if (result === undefined) failed += 1;
        else if (result) admitted += 1;
        else refused += 1;
        assert.ok(failed < 20, "too many failed calls");
        if (admitted >= limit / 3) ready();
        if (admitted >= limit / 2 && !isKilled) await Promise.race([killed, setTimeout(2_000)]);
      }
    };
    await Promise.all([0, 1].map(work));
    assert.ok(admitted <= limit && admitted + failed >= limit, `${key}: ${admitted} admitted`);
    counts.admitted += admitted;
    counts.failed += failed;
  };
  await Promise.all(keys.map(exhaust));
  return `${counts.admitted} of ${limit * keys.length} admitted, ${counts.failed} calls failed`;
}

/** `acquire(node, key)` resolves with a function that releases the lock, or with undefined. */
async function checkLock(ready, acquire, holdersMax = 1) {
  let total = 0;
  const compete = async (key) => {
    let [holders, afterKill] = [0, 0];
    const work = async (worker) => {
      while (afterKill < 5) {
        const release = await acquire(worker % 2, key).catch(() => undefined);
        if (release !== undefined) {
          holders += 1;
          assert.ok(holders <= holdersMax, `${key} has ${holders} holders`);
          await setTimeout(20);
          holders -= 1;
          total += 1;
          if (isKilled) afterKill += 1;
          ready();
          await release().catch(() => undefined);
        }
        await setTimeout(40);
      }
    };
    await Promise.all(range(holdersMax + 1).map(work));
  };
  await Promise.all(keys.map(compete));
  return `${total} acquisitions`;
}

const checks = {
  async "connect-redis"(ready) {
    const [{ RedisStore }, { default: session }] = await Promise.all(
      ["connect-redis", "express-session"].map(load),
    );
    const apps = nodeRedis.map((client) => {
      const store = new RedisStore({ client });
      const app = express().use(
        session({ store, secret: "secret", resave: false, saveUninitialized: false }),
      );
      return app.get("/", (request, response) => {
        request.session.visits = (request.session.visits ?? 0) + 1;
        request.session.save(() => response.json(request.session.visits));
      });
    });
    const origins = await Promise.all(apps.map(listen));
    const cookies = await Promise.all(
      range(30).map(async () => (await fetch(origins[0])).headers.getSetCookie()[0].split(";")[0]),
    );
    ready();
    await killed;
    for (const [i, origin] of origins.entries())
      for (const cookie of cookies)
        assert.equal(await (await fetch(origin, { headers: { cookie } })).json(), 2 + i);
  },

  async unstorage(ready) {
    const [{ createStorage }, { default: driver }] = await Promise.all(
      ["unstorage", "unstorage/drivers/redis"].map(load),
    );
    const stores = urls.map((url) =>
      createStorage({ driver: driver({ url, base: "storage", ttl: 600 }) }),
    );
    await checkCache(ready, stores);
    assert.deepEqual((await stores[0].getKeys()).sort(), keys);
    assert.equal((await stores[0].getItems(keys)).length, keys.length);
    await stores[0].clear();
    assert.deepEqual(await stores[1].getKeys(), []);
  },

  async "cache-manager"(ready) {
    const [{ createCache }, { createKeyv }] = await Promise.all(
      ["cache-manager", "@keyv/redis"].map(load),
    );
    const caches = urls.map((url) =>
      createCache({ ttl: 600_000, stores: [createKeyv(url, { namespace: "cache" })] }),
    );
    await checkCache(ready, caches);
    await caches[0].mset(keys.map((key) => ({ key, value: key })));
    assert.deepEqual(await caches[0].mget(keys), keys);
    await caches[1].mdel(keys.slice(1));
    await caches[0].clear();
    assert.deepEqual(
      await caches[1].mget(keys),
      keys.map(() => undefined),
    );
  },

  async "rate-limit-redis"(ready) {
    const [{ RedisStore }, { rateLimit }] = await Promise.all(
      ["rate-limit-redis", "express-rate-limit"].map(load),
    );
    const apps = nodeRedis.map((client) => {
      const store = new RedisStore({ sendCommand: (...args) => client.sendCommand(args) });
      const limiter = rateLimit({
        store,
        limit,
        windowMs: 600_000,
        keyGenerator: ({ path }) => path,
      });
      return express()
        .set("env", "test")
        .use(limiter, (_, response) => response.end());
    });
    const origins = await Promise.all(apps.map(listen));
    return checkLimiter(
      ready,
      async (node, key) => ({ 200: true, 429: false })[(await fetch(origins[node] + key)).status],
    );
  },

  async "rate-limiter-flexible"(ready) {
    const { RateLimiterRedis } = await load("rate-limiter-flexible");
    const limiters = [
      new RateLimiterRedis({ storeClient: ioredis[0], points: limit, duration: 600 }),
      new RateLimiterRedis({
        storeClient: nodeRedis[1],
        useRedisPackage: true,
        points: limit,
        duration: 600,
      }),
    ];
    const onRefused = (error) => (error instanceof Error ? undefined : false);
    const result = await checkLimiter(ready, (node, key) =>
      limiters[node].consume(key).then(() => true, onRefused),
    );
    assert.equal((await limiters[0].get(keys[0])).remainingPoints, 0);
    return result;
  },

  async "@fastify/rate-limit"(ready) {
    const [{ default: fastify }, { default: plugin }] = await Promise.all(
      ["fastify", "@fastify/rate-limit"].map(load),
    );
    const create = async (redis) => {
      const app = fastify();
      await app.register(plugin, {
        redis,
        max: limit,
        timeWindow: 600_000,
        exponentialBackoff: true,
        keyGenerator: ({ url }) => url,
      });
      app.get("/:key", async () => "ok");
      return { app };
    };
    const apps = await Promise.all(ioredis.map(create));
    return checkLimiter(
      ready,
      async (node, key) =>
        ({ 200: true, 429: false })[(await apps[node].app.inject(`/${key}`)).statusCode],
    );
  },

  async "redis-semaphore"(ready) {
    const { Mutex, Semaphore } = await load("redis-semaphore");
    const options = { lockTimeout: lockMs, acquireAttemptsLimit: 1 };
    const acquire = async (lock) => ((await lock.tryAcquire()) ? () => lock.release() : undefined);
    const results = await Promise.all([
      checkLock(ready, (node, key) => acquire(new Mutex(ioredis[node], key, options))),
      checkLock(ready, (node, key) => acquire(new Semaphore(ioredis[node], key, 2, options)), 2),
    ]);
    return results.join(" and ");
  },

  /** One server uses node-redis, and the other ioredis. Each has one client. */
  async "@socket.io/redis-adapter"(ready) {
    const [{ Server }, { io }, { createAdapter }] = await Promise.all(
      ["socket.io", "socket.io-client", "@socket.io/redis-adapter"].map(load),
    );
    const adapters = [
      createAdapter(nodeRedis[0], await nodeRedis[0].duplicate().connect()),
      createAdapter(ioredis[1], ioredis[1].duplicate()),
    ];
    const start = async (adapter, i) => {
      const http = createServer();
      const server = new Server(http, { adapter });
      server.on("connection", (socket) => socket.join(`room${i}`));
      server.on("which", (answer) => answer(i));
      const client = io(await listen(http), { transports: ["websocket"] });
      await once(
        client.on("ask", (answer) => answer(i)),
        "connect",
      );
      return { server, client };
    };
    const peers = await Promise.all(adapters.map(start));
    while ((await peers[0].server.of("/").adapter.serverCount()) < 2) await setTimeout(20);
    const exchange = async ({ server }, i) => {
      const { client } = peers[1 - i];
      const sent = range(100).map((number) => [number, Buffer.of(255, number)]);
      const received = [];
      client.off("news").on("news", (...args) => received.push(args));
      for (const args of sent) server.to(`room${1 - i}`).emit("news", ...args);
      assert.deepEqual((await server.timeout(5_000).emitWithAck("ask")).sort(), [0, 1]);
      assert.deepEqual(received, sent);
      const ids = (await server.fetchSockets()).map(({ id }) => id);
      assert.deepEqual(ids.sort(), peers.map((peer) => peer.client.id).sort());
      assert.deepEqual(await server.serverSideEmitWithAck("which"), [1 - i]);
    };
    await Promise.all(peers.map(exchange));
    ready();
    await killed;
    await Promise.all(peers.map(exchange));
    return "broadcasts, acknowledgements and fetchSockets cover both nodes";
  },

  async redlock(ready) {
    const { default: Redlock } = await load("redlock");
    const locks = ioredis.map((client) => new Redlock([client], { retryCount: 0 }));
    return checkLock(ready, async (node, key) => {
      const lock = await (await locks[node].acquire([`redlock:${key}`], lockMs)).extend(lockMs);
      return () => lock.release();
    });
  },
};

const waiting = new Set(Object.keys(checks));
const results = Object.entries(checks).map(async ([name, check]) => {
  const ready = () => waiting.delete(name) && waiting.size === 0 && console.log("competing");
  const { version } = JSON.parse(
    readFileSync(new URL(`node_modules/${name}/package.json`, import.meta.url)),
  );
  try {
    console.log(`ok ${name} ${version}: ${(await check(ready)) ?? "no value lost"}`);
  } catch (error) {
    ready();
    console.log(`FAILED ${name} ${version}: ${`${error.stack}`.replaceAll("\n", " ")}`);
  }
});
await Promise.all(results);
process.exit();
