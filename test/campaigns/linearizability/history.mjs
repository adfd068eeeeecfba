/** Runs random operations on a few shared keys, and records them for porcupine/main.go. */
import { setTimeout as sleep } from "node:timers/promises";

const activeKeys = 6;
/** The checker's time grows exponentially with a key's uncertain writes, so keys are retired. */
const operationsPerKey = 150;
const pauseMsMax = 20;

export class HistoryLoad {
  history = [];
  /** Every error other than a false condition. */
  failures = [];
  #started = 0;
  #isStopping = false;
  #callers;

  /** Starts one caller for each of `buckets`, which must use the utf8 encoding. */
  constructor(buckets) {
    this.#callers = buckets.map((bucket) => this.#runCaller(bucket));
  }

  /** Stops the callers, and reads every key once more, so that a lost write shows. */
  async stop(bucket) {
    this.#isStopping = true;
    await Promise.all(this.#callers);
    for (const key of this.usedKeys()) await this.#get(bucket, key);
  }

  usedKeys() {
    return new Set(this.history.map(({ key }) => key));
  }

  async #runCaller(bucket) {
    while (!this.#isStopping) {
      // The pause comes first, so that a subclass has its fields before the first operation.
      await sleep(randomBelow(pauseMsMax));
      await this.operate(bucket, ++this.#started);
    }
  }

  /** Runs one random operation. `id` is unique, and counts from 1. */
  operate(bucket, id) {
    const slot = randomBelow(activeKeys);
    const key = `${Math.floor(id / (activeKeys * operationsPerKey))}-${slot}`;
    return this.operateOnKey(bucket, id, key, slot === 0);
  }

  operateOnKey(bucket, id, key, isCounter) {
    if (randomBelow(3) === 0) return this.#get(bucket, key);
    return isCounter ? this.#increment(bucket, key) : this.#write(bucket, key, `v${id}`);
  }

  #get(bucket, key) {
    return this.record({ key, kind: "get" }, async () => {
      const { value = "", version } = await bucket.get(key);
      return { value, version };
    });
  }

  #increment(bucket, key) {
    return this.record({ key, kind: "increment" }, async () => ({
      value: `${await bucket.increment(key)}`,
    }));
  }

  /** Sets or deletes the key. Two of three writes are conditional on a preceding read. */
  async #write(bucket, key, value) {
    const read = randomBelow(3) === 0 ? undefined : await this.#get(bucket, key);
    const expected = read?.value;
    const condition = read && (expected === "" ? { ifAbsent: true } : { ifVersion: read.version });
    const isDelete = expected !== "" && randomBelow(5) === 0;
    const operation = isDelete ? { kind: "delete", value: "" } : { kind: "set", value };
    await this.record({ key, expected, ...operation }, async () => {
      const stored = isDelete ? bucket.delete(key, condition) : bucket.set(key, value, condition);
      return { version: (await stored).version };
    });
  }

  /** Omits failed reads, and writes with `applied: "no"`. The checker rejects a read of the latter. */
  async record(operation, send) {
    const call = nowMicroseconds();
    const add = (fields) =>
      this.history.push({ ...operation, ...fields, call, return: nowMicroseconds() });
    try {
      const result = await send();
      add({ outcome: "ok", ...result });
      return result;
    } catch (error) {
      if (error.code === "PRECONDITION_FAILED") add({ outcome: "refused", index: error.index });
      else {
        this.failures.push(
          `${operation.kind}: ${error.code} applied=${error.applied}: ${error.message}`,
        );
        const isRead = operation.kind === "get" || operation.kind === "read-log";
        if (!isRead && error.applied !== "no") add({ outcome: "maybe" });
      }
      return undefined;
    }
  }
}

function nowMicroseconds() {
  return Math.round(performance.now() * 1000);
}

export function randomBelow(limit) {
  return Math.floor(Math.random() * limit);
}
