/**
 * Generates the workload of `npm run campaign -- upgrade` and tracks the data that the cluster must
 * contain.
 */
import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import { waitFor } from "../compat/build.mjs";

const longTtlMs = 86_400_000;
const shortTtlMs = 500;
const strict = { strict: true };

/** Errors that a restart or contention can cause. Any other error fails the campaign. */
const transientCodes = new Set([
  "CONNECTION_LOST",
  "NOT_READY",
  "OVERLOADED",
  "QUORUM_UNAVAILABLE",
  "READ_TIMEOUT",
  "WRITE_TIMEOUT",
  "CONFLICT",
]);

export class Load {
  /** Successful operations, by client and kind. */
  completed = {};
  /** Failed operations, by client, kind and error code. */
  failed = {};
  #clients;
  #workers = [];
  #running = true;
  #failure;
  #sequence = 0;
  /** Maps a key to its last acknowledged values. Each key has one writer at a time. */
  #expected = new Map();
  /**
   * Keys whose last write failed and may or may not have been applied. Maps each key to its values
   * before and after that write.
   */
  #uncertain = new Map();
  /** Maps a key with a long TTL to the earliest and latest possible expiry time. */
  #expiries = new Map();
  /**
   * Both clients add items to the same sets concurrently. This map holds the acknowledged items of
   * each set.
   */
  #sets = new Map();
  #increments = { attempted: 0, acknowledged: 0 };

  /** Starts one worker per client and kind of operation. `clients` is `{ old, new }`. */
  constructor(clients) {
    this.#clients = clients;
    for (const [name, client] of Object.entries(clients)) {
      const other = name === "old" ? clients.new : clients.old;
      const operations = {
        put: (id) => this.#put(client, `put/${id}`, id),
        overwrite: (id) => this.#replace(other, client, `overwrite/${id}`, "second"),
        delete: (id) => this.#replace(other, client, `delete/${id}`, undefined),
        ttl: (id) => this.#putWithTtl(client, id),
        update: (id) => this.#addToSet(client, id),
        scan: () => this.#scanStatic(client),
      };
      for (const [kind, operation] of Object.entries(operations)) {
        this.#workers.push(this.#work(`${name} ${kind}`, operation));
      }
      // Clients of 0.1.0 have no `increment`.
      if (client.increment === undefined) continue;
      this.#workers.push(this.#work(`${name} increment`, () => this.#increment(client)));
    }
  }

  /** Writes the buckets and keys that the workers expect. */
  static async prepare(client) {
    await client.createBucket("sets", { resolver: "union" });
    for (let index = 0; index < 50; index++) {
      await client.bucket("static").put(String(index), String(index), { w: 3 });
    }
  }

  /** Returns a predicate that is true once every worker has completed `count` more operations. */
  progress(count) {
    const before = Object.entries(this.completed);
    return () => {
      if (this.#failure) throw this.#failure;
      return before.every(([name, done]) => this.completed[name] >= done + count);
    };
  }

  async stop() {
    this.#running = false;
    await Promise.all(this.#workers);
    if (this.#failure) throw this.#failure;
  }

  /** Checks every key with both clients, by get and by scan. Returns the number of keys. */
  async verify() {
    await setTimeout(2 * shortTtlMs);
    for (const client of Object.values(this.#clients)) {
      const scanned = await scan(client);
      for (const [key, values] of this.#expected) {
        assert.deepEqual(texts(await client.get(key, { r: 3 })), values, `get ${key}`);
        assert.deepEqual(scanned.get(key) ?? [], values, `scan ${key}`);
        scanned.delete(key);
      }
      for (const [key, outcomes] of this.#uncertain) {
        const values = String(scanned.get(key) ?? []);
        assert(outcomes.map(String).includes(values), `${key} holds [${values}]`);
        scanned.delete(key);
      }
      assert.deepEqual([...scanned.keys()], [], "scan returned expired or unknown keys");
      for (const [key, items] of this.#sets) {
        const stored = parseSet((await client.bucket("sets").get(key, { r: 3 })).value);
        const lost = items.filter((item) => !stored.includes(item));
        assert.deepEqual(lost, [], `set ${key} lost updates`);
      }
    }
    for (const [key, [earliest, latest]] of this.#expiries) {
      for (const time of await expiryTimes(this.#clients.new, "", key)) {
        assert(time >= earliest && time <= latest, `${key} expires at ${time}`);
      }
    }
    return this.#expected.size + this.#uncertain.size + this.#sets.size;
  }

  async #work(name, operation) {
    this.completed[name] = 0;
    while (this.#running && !this.#failure) {
      try {
        await operation(String(this.#sequence++));
        this.completed[name]++;
      } catch (cause) {
        const label = `${name} ${cause.code}`;
        if (transientCodes.has(cause.code)) this.failed[label] = (this.failed[label] ?? 0) + 1;
        else this.#failure ??= new Error(`${name} failed`, { cause });
      }
      await setTimeout(20);
    }
  }

  /**
   * Runs `write` and records `values` as the expected contents of `key`. If the write fails,
   * records the possible contents instead; the key is then never written again.
   */
  async #write(key, values, write) {
    const before = this.#expected.get(key) ?? [];
    try {
      await write();
      this.#expected.set(key, values);
    } catch (error) {
      this.#expected.delete(key);
      this.#uncertain.set(key, error.applied === "no" ? [before] : [before, values]);
      throw error;
    }
  }

  #put(client, key, value, options) {
    return this.#write(key, [value], () => client.put(key, value, options));
  }

  /**
   * Writes a key with `creator`, then overwrites the key with `client`, or deletes it if `value` is
   * undefined. One client is from the old release and the other from the new build.
   */
  async #replace(creator, client, key, value) {
    await this.#put(creator, key, "first", strict);
    const found = await client.get(key, strict);
    assert.deepEqual(texts(found), ["first"], `strict get ${key}`);
    const { context } = found;
    if (value === undefined) await this.#write(key, [], () => client.delete(key, { context }));
    else await this.#put(client, key, value, { context });
  }

  async #putWithTtl(client, id) {
    const toleranceMs = 1000;
    const earliest = Date.now() + longTtlMs - toleranceMs;
    await this.#put(client, `long/${id}`, id, { ttlMs: longTtlMs });
    this.#expiries.set(`long/${id}`, [earliest, Date.now() + longTtlMs + toleranceMs]);
    await this.#write(`short/${id}`, [], () =>
      client.put(`short/${id}`, id, { ttlMs: shortTtlMs }),
    );
  }

  async #addToSet(client, id) {
    const key = String(Math.floor(Number(id) / 200));
    const change = ([value]) => JSON.stringify([...parseSet(value), id]);
    await client.bucket("sets").update(key, change);
    this.#sets.set(key, [...(this.#sets.get(key) ?? []), id]);
  }

  async #increment(client) {
    const increments = this.#increments;
    const totalMin = increments.acknowledged + 1;
    increments.attempted++;
    const total = await client.bucket("counters").increment("total", 1, strict);
    increments.acknowledged++;
    const isExact = total >= totalMin && total <= increments.attempted;
    assert(isExact, `the counter is ${total} after ${JSON.stringify(increments)}`);
  }

  async #scanStatic(client) {
    const expected = Array.from({ length: 50 }, (_, index) => [String(index), [String(index)]]);
    assert.deepEqual(await scan(client.bucket("static")), new Map(expected));
  }
}

/**
 * Returns the expiry time of a key on each of the three replicas. 0 means that the key never
 * expires.
 */
export async function expiryTimes(client, bucket, key) {
  const request = { bucket, key: Buffer.from(key).toString("hex") };
  let replicas;
  // The reply omits a replica that is slow to answer.
  await waitFor(`three replicas of ${key}`, async () => {
    ({ replicas } = await client.admin("versions", request));
    return replicas.length === 3;
  });
  return replicas.map(({ versions }) => versions.siblings[0].expiresAt);
}

async function scan(bucket) {
  const entries = new Map();
  for await (const [key, found] of bucket.scan()) {
    entries.set(Buffer.from(key).toString(), texts(found));
  }
  return entries;
}

function parseSet(value) {
  return value === undefined ? [] : JSON.parse(Buffer.from(value));
}

function texts({ values }) {
  return values.map((value) => Buffer.from(value).toString());
}
