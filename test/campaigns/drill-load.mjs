/**
 * Generates the workload of `npm run campaign -- drill`, and checks a cluster against its write
 * history.
 */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import { waitFor } from "../compat/build.mjs";

const workerCount = 4;
const pauseMs = 40;
const bucketName = "drill";

export class DrillLoad {
  completed = { put: 0, overwrite: 0, delete: 0, get: 0 };
  /** The error messages of failed requests. */
  failures = [];
  /**
   * Maps each key to its writes, oldest first: `{ value, sentAt, ackedAt, context }`. A delete has
   * no value, and a failed write has an infinite `ackedAt`.
   */
  #history = new Map();
  /** Keys that have a value and no write in flight. A key is retired after a failed write. */
  #idleKeys = [];
  /** Keys that are never overwritten, so that every read has one correct result. */
  #staticKeys = [];
  #wrongReads = [];
  #workers = [];
  #isRunning = true;

  /** `client` may be replaced while the load runs. */
  constructor(client) {
    this.client = client;
  }

  /** Writes `keyCount` keys, then starts the workers. */
  async start(keyCount) {
    while (this.#history.size < keyCount)
      await Promise.all(Array.from({ length: 20 }, () => this.#put()));
    this.#staticKeys = this.#idleKeys.splice(0, keyCount / 2);
    this.#workers = Array.from({ length: workerCount }, () => this.#work());
  }

  /** Resolves after each kind of request has succeeded `count` more times. */
  progress(count) {
    const before = Object.entries(this.completed);
    return waitFor("requests to succeed", () =>
      before.every(([kind, done]) => this.completed[kind] >= done + count),
    );
  }

  async stop() {
    this.#isRunning = false;
    await Promise.all(this.#workers);
  }

  /**
   * Checks that each key holds its last write acknowledged before `from`, or a later write sent
   * before `to`. Both are `performance.now()` times. Returns the number of stored keys.
   */
  async verify(client, { from = performance.now(), to = from } = {}) {
    assert.deepEqual(this.#wrongReads, [], "reads returned wrong values");
    const stored = new Map();
    for await (const [key, found] of client.bucket(bucketName).scan())
      stored.set(Buffer.from(key).toString(), textOf(found));
    for (const key of stored.keys()) assert(this.#history.has(key), `${key} was never written`);
    for (const [key, writes] of this.#history) {
      const last = writes.findLastIndex(({ ackedAt }) => ackedAt <= from);
      const later = writes.slice(last + 1).filter(({ sentAt }) => sentAt <= to);
      const allowed = [writes[last], ...later].map((write) => write?.value);
      const actual = stored.get(key);
      assert(allowed.includes(actual), `${key} is ${actual}, expected ${JSON.stringify(allowed)}`);
    }
    return stored.size;
  }

  async #work() {
    const requests = Object.entries({
      put: () => this.#put(),
      overwrite: () => this.#write(this.#takeKey(), randomValue()),
      delete: () => this.#write(this.#takeKey(), undefined),
      get: () => this.#get(),
    });
    for (let turn = 0; this.#isRunning; turn++) {
      const [kind, request] = requests[turn % requests.length];
      try {
        await request();
        this.completed[kind]++;
      } catch (error) {
        this.failures.push(`${kind}: ${error.code}: ${error.message}`);
      }
      await setTimeout(pauseMs);
    }
  }

  #put() {
    return this.#write(this.#newKey(), randomValue());
  }

  #newKey() {
    const key = `key-${this.#history.size}`;
    this.#history.set(key, []);
    return key;
  }

  /** Prefers the oldest key, whose value is the most likely to be in a table already. */
  #takeKey() {
    return this.#idleKeys.shift() ?? this.#newKey();
  }

  async #write(key, value) {
    const writes = this.#history.get(key);
    const options = { context: writes.at(-1)?.context };
    const write = { value, sentAt: performance.now(), ackedAt: Number.POSITIVE_INFINITY };
    writes.push(write);
    const bucket = this.client.bucket(bucketName);
    if (value === undefined) await bucket.delete(key, options);
    else {
      write.context = (await bucket.put(key, value, options)).context;
      this.#idleKeys.push(key);
    }
    write.ackedAt = performance.now();
  }

  async #get() {
    const key = this.#staticKeys[this.completed.get % this.#staticKeys.length];
    const actual = textOf(await this.client.bucket(bucketName).get(key));
    if (actual !== this.#history.get(key)[0].value) this.#wrongReads.push({ key, actual });
  }
}

function randomValue() {
  return randomBytes(75).toString("base64");
}

/** Joins the siblings, so that an unexpected sibling fails a comparison. */
function textOf({ values }) {
  return values.length === 0 ? undefined : values.map((value) => Buffer.from(value)).join();
}
