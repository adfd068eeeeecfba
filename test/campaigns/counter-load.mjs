/**
 * The upgrade campaign's counters in ordinary buckets. Each counter has one caller at a time and uses
 * strict quorums, so every read has one correct total.
 */
import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import { isTransient } from "./checked-load.mjs";

const strict = { strict: true };
const longTtlMs = 86_400_000;
const shortTtlMs = 20;
const attemptsMax = 50;
const callersMax = 16;
/** The share of the counters that may be abandoned before the campaign proves too little. */
const abandonedShareMax = 0.1;

/** Each change calls the bucket, and returns the total that must follow. Undefined means absent. */
const changes = {
  async increment({ bucket, key, total = 0, options }) {
    assert.equal(await bucket.increment(key, 7, options), total + 7);
    return total + 7;
  },
  async decrement({ bucket, key, total = 0, options }) {
    assert.equal(await bucket.increment(key, -3, options), total - 3);
    return total - 3;
  },
  async set({ bucket, key, options }) {
    await bucket.set(key, "100", options);
    return 100;
  },
  async put({ bucket, key, total = 0, options }) {
    const { context } = await bucket.get(key, strict);
    await bucket.put(key, String(total + 1000), { ...options, context });
    return total + 1000;
  },
  async delete({ bucket, key }) {
    await bucket.delete(key, strict);
  },
  async "delete with context"({ bucket, key }) {
    const { context } = await bucket.get(key, strict);
    await bucket.delete(key, { ...strict, context });
  },
  async expire({ bucket, key }) {
    await bucket.expire(key, shortTtlMs, strict);
    await setTimeout(5 * shortTtlMs);
  },
};
const changeNames = Object.keys(changes);

export class CounterLoad {
  #clients;
  /** The failed calls of the campaign. A call that succeeds when it is repeated is listed too. */
  #failures;
  /** Counters that change in every round, one for each pair of changes across a restart. */
  #active = [];
  /** Counters that the release writes before the upgrade, and that change again only in `verify`. */
  #idle = [];
  /** Counters that the workers change, also while a node stops and while the protocol switches. */
  #busy = [];
  #round = 0;
  #changeCount = 0;

  /** `clients` is `{ old, new }`. */
  constructor(clients) {
    this.#clients = clients;
  }

  /** Writes each counter with the released client, and adds the workers to `load`. */
  async start(load) {
    this.#failures = load.failures;
    await this.#clients.old.createBucket("resolved-counters", { resolver: "counter" });
    for (const ttlMs of [undefined, longTtlMs]) {
      for (const last of changeNames) {
        for (const first of changeNames) {
          this.#add(this.#active, { ttlMs, script: [first, "increment", last] });
        }
        for (const script of [[last], [last, "increment"]])
          this.#add(this.#idle, { ttlMs, script });
      }
    }
    await forEach([...this.#active, ...this.#idle], (counter) =>
      this.#run(counter, "old", ["increment", ...counter.script]),
    );
    for (const [name, ttlMs] of [["old"], ["old", longTtlMs], ["new"]]) {
      let counter;
      load.startWorker(`${name} counter changes${ttlMs ? " with a TTL" : ""}`, () => {
        if (counter === undefined || counter.isAbandoned)
          counter = this.#add(this.#busy, { ttlMs });
        const change = changeNames[Math.floor(Math.random() * changeNames.length)];
        return this.#run(counter, name, [change, "increment"]);
      });
    }
  }

  /** Changes the active counters. The released client makes two of every three rounds of each. */
  async runRound() {
    const round = this.#round++;
    await forEach(this.#active, async (counter) => {
      await this.#check(counter);
      const name = (round + counter.index) % 3 === 0 ? "new" : "old";
      await this.#run(counter, name, counter.script);
    });
    await forEach(this.#idle, (counter) => this.#check(counter));
  }

  /** Call after the load has stopped. Checks every counter, increments it, and returns a summary. */
  async verify() {
    const counters = [...this.#active, ...this.#idle, ...this.#busy];
    await forEach(counters, async (counter) => {
      await this.#check(counter);
      for (const name of Object.keys(this.#clients)) await this.#run(counter, name, ["increment"]);
    });
    const abandoned = counters.filter(({ isAbandoned }) => isAbandoned).length;
    const summary =
      `${counters.length - abandoned} exact counters after ${this.#changeCount} changes; ` +
      `${abandoned} abandoned after a write that may have been applied`;
    assert(abandoned <= abandonedShareMax * counters.length, summary);
    return summary;
  }

  #add(group, fields) {
    const index = this.#active.length + this.#idle.length + this.#busy.length;
    const bucketName = index % 2 === 0 ? "plain-counters" : "resolved-counters";
    group.push({ ...fields, index, bucketName, key: `counter/${index}`, history: [] });
    return group.at(-1);
  }

  async #run(counter, clientName, script) {
    const { key, bucketName, ttlMs } = counter;
    const bucket = this.#clients[clientName].bucket(bucketName);
    const options = { ...strict, ttlMs };
    for (const name of script) {
      if (counter.isAbandoned) return;
      counter.history.push(`${clientName} ${name} (round ${this.#round})`);
      try {
        const change = () => changes[name]({ bucket, key, total: counter.total, options });
        counter.total = await this.#retry(
          `${clientName} ${name}`,
          change,
          ({ applied }) => applied !== "maybe",
        );
        this.#changeCount += 1;
      } catch (error) {
        if (!isTransient(error) || error.applied !== "maybe") throw failureOf(counter, error);
        // The write can still arrive after any later one, so no total is certain from here on.
        counter.isAbandoned = true;
      }
    }
    await this.#check(counter);
  }

  async #check(counter) {
    const { key, bucketName, total, ttlMs, isAbandoned } = counter;
    if (isAbandoned) return;
    try {
      for (const [name, client] of Object.entries(this.#clients)) {
        const bucket = client.bucket(bucketName);
        const actual = await this.#retry(`${name} getNumber`, () => bucket.getNumber(key, strict));
        assert.equal(actual, total, `the ${name} client read ${actual}, expected ${total}`);
        if (total === undefined) continue;
        const left = await this.#retry(`${name} ttl`, () => bucket.ttl(key, strict));
        const isRight = ttlMs ? left > ttlMs / 2 && left < 2 * ttlMs : left === Infinity;
        assert(isRight, `the ${name} client read a TTL of ${left} ms, expected ${ttlMs ?? "none"}`);
      }
    } catch (error) {
      throw failureOf(counter, error);
    }
  }

  async #retry(worker, call, isSafe = () => true) {
    for (let attempt = 1; ; attempt++) {
      const sentAt = performance.now();
      try {
        return await call();
      } catch (error) {
        if (!isTransient(error)) throw error;
        this.#failures.push({ worker, error, sentAt, failedAt: performance.now() });
        if (attempt === attemptsMax || !isSafe(error)) throw error;
        await setTimeout(100);
      }
    }
  }
}

function failureOf({ bucketName, key, ttlMs, history }, cause) {
  const subject = `${key} in ${bucketName}${ttlMs ? " with a TTL" : ""}`;
  return new Error(`${subject} failed after: ${history.slice(-12).join(", ")}`, { cause });
}

async function forEach(counters, visit) {
  const queue = counters.values();
  const caller = async () => {
    for (const counter of queue) await visit(counter);
  };
  await Promise.all(Array.from({ length: callersMax }, caller));
}
