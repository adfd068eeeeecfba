/** The upgrade campaign's workers for transactions, and watches of the keys that they change. */
import assert from "node:assert/strict";
import { randomInt } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { waitFor } from "../support/wait-for.mjs";

/** A transaction uses one pair of accounts, so that the workers seldom wait for each other. */
const pairs = Array.from({ length: 8 }, (_, index) => [`debit/${index}`, `credit/${index}`]);
const accounts = pairs.flat();
const randomPair = () => pairs[randomInt(pairs.length)];
const utf8 = { keyEncoding: "utf8", valueEncoding: "utf8" };

export class TransactionLoad {
  #clients;
  #watches = [];
  /** The keys that acknowledged transfers have created. */
  #receipts = [];

  /** `clients` is `{ old, new }`. */
  constructor(clients) {
    this.#clients = clients;
  }

  /** Creates the bucket with the released client, and adds the workers to `load`. */
  async start(load) {
    await this.#clients.old.createBucket("bank", { consistent: true });
    for (const key of accounts) await this.#clients.old.bucket("bank").set(key, "0");
    for (const [name, client] of Object.entries(this.#clients)) {
      const bucket = client.bucket("bank");
      const watch = new CheckedWatch(bucket);
      this.#watches.push(watch);
      load.startWorker(`${name} transfer`, (id) => this.#transfer(bucket, id));
      load.startWorker(`${name} sum`, () => checkSum(bucket));
      load.startWorker(`${name} watch`, () => {
        const key = this.#receipts.at(-1) ?? accounts[0];
        return watch.waitFor(key, (values) => values.has(key));
      });
    }
  }

  /** Call after the load has stopped. Returns the number of acknowledged transfers. */
  async verify() {
    const stored = new Map();
    for await (const [key, { value }] of this.#clients.new.bucket("bank").scan(utf8))
      stored.set(key, value);
    for (const key of this.#receipts) assert(stored.has(key), `${key} is lost`);
    const transfers = [...stored]
      .filter(([key]) => key.startsWith("receipt/"))
      .map(([, value]) => JSON.parse(value));
    for (const key of accounts) {
      const count = (side) => transfers.filter((transfer) => transfer[side] === key).length;
      assert.equal(Number(stored.get(key)), count("to") - count("from"), `the balance of ${key}`);
    }
    for (const watch of this.#watches) {
      await watch.waitFor("the final values", (values) => isDeepStrictEqual(values, stored));
      await watch.close();
    }
    return this.#receipts.length;
  }

  async #transfer(bucket, id) {
    const [from, to] = randomPair();
    const key = `receipt/${id}`;
    await bucket.atomic([
      { type: "increment", key: from, by: -1 },
      { type: "increment", key: to, by: 1 },
      { type: "set", key, value: JSON.stringify({ from, to }) },
    ]);
    this.#receipts.push(key);
  }
}

async function checkSum(bucket) {
  const found = await bucket.atomic(randomPair().map((key) => ({ type: "get", key })));
  const sum = found.reduce((total, { value }) => total + Number(`${Buffer.from(value)}`), 0);
  assert.equal(sum, 0, "a transaction read part of a transfer");
}

/** Keeps the values that a watch of a consistent bucket delivers, and checks their order. */
class CheckedWatch {
  #events;
  #consumer;
  #values = new Map();
  #error;

  constructor(bucket) {
    this.#events = bucket.watch({ prefix: "", ...utf8 });
    this.#consumer = this.#consume().catch((cause) => {
      this.#error = new Error("the watch failed", { cause });
    });
  }

  waitFor(description, condition) {
    return waitFor(`the watch to deliver ${description}`, () => {
      if (this.#error) throw this.#error;
      return condition(this.#values);
    });
  }

  async close() {
    await this.#events.return();
    await this.#consumer;
  }

  async #consume() {
    const versions = new Map();
    for await (const { type, key, value, version } of this.#events) {
      if (type === "reset") this.#values.clear();
      else if (type === "delete") assert(!versions.has(key), `${key} was never deleted`);
      else if (type === "put") {
        assert(version >= (versions.get(key) ?? ""), `${key} went back to version ${version}`);
        versions.set(key, version);
        this.#values.set(key, value);
      }
    }
  }
}
