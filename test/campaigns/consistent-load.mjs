/** The upgrade campaign's workers for a consistent bucket and for Redis values. */
import assert from "node:assert/strict";

/** Writes are spread over this many keys of each kind, so that every node leads some of them. */
const keyCount = 8;

/** For each type of collection: the command that adds a member, and the one that lists all. */
const collections = {
  list: { add: (key, id) => ["RPUSH", key, id], list: (key) => ["LRANGE", key, 0, -1] },
  hash: { add: (key, id) => ["HSET", key, id, "value"], list: (key) => ["HKEYS", key] },
  set: { add: (key, id) => ["SADD", key, id], list: (key) => ["SMEMBERS", key] },
  zset: { add: (key, id) => ["ZADD", key, id, id], list: (key) => ["ZRANGE", key, 0, -1] },
};

export class ConsistentLoad {
  #clients;
  #redis;
  /** The version of each name that a client has taken. */
  #names = new Map();
  /** For each counter: `{ attempts, totals }`, where `totals` is the set of returned numbers. */
  #counters = new Map();
  /** For each Redis collection: `{ type, members }`, with the acknowledged members. */
  #collections = new Map();

  /** `clients` is `{ old, new }`, and `redis` is a `RedisFailoverClient`. */
  constructor(clients, redis) {
    this.#clients = clients;
    this.#redis = redis;
  }

  /** Creates the bucket with the released client, and adds the workers to `load`. */
  async start(load) {
    await this.#clients.old.createBucket("consistent", { consistent: true });
    for (const [name, client] of Object.entries(this.#clients)) {
      const bucket = client.bucket("consistent");
      load.startWorker(`${name} ifAbsent`, (id) => this.#takeName(bucket, id));
      load.startWorker(`${name} sequence`, () =>
        this.#increment("sequence", (key) => bucket.increment(key)),
      );
    }
    load.startWorker("Redis counter", () =>
      this.#increment("redis", (key) => this.#redis.call("INCR", key)),
    );
    load.startWorker("Redis collections", (id) => this.#addMember(id));
  }

  /** Call after the load has stopped. Returns the number of acknowledged writes. */
  async verify() {
    let writes = this.#names.size;
    const buckets = Object.values(this.#clients).map((client) => client.bucket("consistent"));
    for (const [name, version] of this.#names) {
      for (const bucket of buckets) assert.equal((await bucket.get(name)).version, version, name);
    }
    for (const [key, { attempts, totals }] of this.#counters) {
      const total = key.startsWith("redis/")
        ? Number(await this.#redis.call("GET", key))
        : ((await buckets[0].getNumber(key)) ?? 0);
      assert(total >= Math.max(0, ...totals) && total <= attempts, `${key} is ${total}`);
      writes += totals.size;
    }
    for (const [key, { type, members }] of this.#collections) {
      const stored = await this.#redis.call(...collections[type].list(key));
      assert.equal(new Set(stored).size, stored.length, `${key} has a member twice`);
      const lost = members.filter((member) => !stored.includes(member));
      assert.deepEqual(lost, [], `${key} lost members`);
      writes += members.length;
    }
    return writes;
  }

  /** Takes a new name, and checks that an earlier one is still taken. */
  async #takeName(bucket, id) {
    const name = `name/${id}`;
    this.#names.set(name, (await bucket.set(name, id, { ifAbsent: true })).version);
    const taken = randomItem([...this.#names.keys()]);
    try {
      await bucket.set(taken, id, { ifAbsent: true });
    } catch (error) {
      if (error.code === "PRECONDITION_FAILED") return;
      throw error;
    }
    assert.fail(`${taken} was taken twice`);
  }

  async #increment(prefix, send) {
    const key = randomKey(prefix);
    const counter = this.#counters.get(key) ?? { attempts: 0, totals: new Set() };
    this.#counters.set(key, counter);
    counter.attempts += 1;
    const total = await send(key);
    assert(!counter.totals.has(total), `${key} returned ${total} twice`);
    counter.totals.add(total);
  }

  async #addMember(id) {
    const type = randomItem(Object.keys(collections));
    const key = randomKey(type);
    await this.#redis.call(...collections[type].add(key, id));
    if (!this.#collections.has(key)) this.#collections.set(key, { type, members: [] });
    this.#collections.get(key).members.push(id);
  }
}

function randomItem(items) {
  return items[Math.floor(Math.random() * items.length)];
}

function randomKey(prefix) {
  return `${prefix}/${Math.floor(Math.random() * keyCount)}`;
}
