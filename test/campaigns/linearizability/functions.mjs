/** Adds transaction functions and appends to the history. Each uses a group of three keys and one log. */
import { HistoryLoad, randomBelow } from "./history.mjs";

const activeGroups = 2;
/** The checker's time grows exponentially with a group's uncertain writes, so groups are retired. */
const idsPerGeneration = 300;

const keysOf = (group) => [0, 1, 2].map((slot) => `${group}/${slot}`);
const logOf = (group) => `${group}/3`;

export class FunctionLoad extends HistoryLoad {
  #groups = new Set();

  async stop(bucket) {
    await super.stop(bucket);
    for (const group of this.#groups) await this.#readLog(bucket, group);
  }

  usedKeys() {
    const isSingleKey = (key) => !this.#groups.has(key.split("/")[0]);
    return [...[...super.usedKeys()].filter(isSingleKey), ...[...this.#groups].flatMap(keysOf)];
  }

  operate(bucket, id) {
    if (id % 3 !== 0) return super.operate(bucket, id);
    const group = `f${Math.floor(id / idsPerGeneration)}-${randomBelow(activeGroups)}`;
    this.#groups.add(group);
    const choice = randomBelow(5);
    if (choice === 0) return this.#readLog(bucket, group);
    if (choice === 1) return this.#append(bucket, group, `v${id}`);
    return this.#runFunction(bucket, group, `v${id}`);
  }

  #append(bucket, group, value) {
    return this.record({ key: logOf(group), kind: "append", value }, async () => ({
      number: await bucket.append(logOf(group), value),
    }));
  }

  #readLog(bucket, group) {
    return this.record({ key: logOf(group), kind: "read-log" }, async () => {
      const entries = await bucket.readLog(logOf(group)).toArray();
      return { value: entries.map(([number, value]) => `${number}=${value};`).join("") };
    });
  }

  /** Reads two keys. Then it only returns, throws, or writes a key and may append. The last run is recorded. */
  #runFunction(bucket, group, value) {
    const [keys, first] = [keysOf(group), randomBelow(3)];
    const [reads, written] = [[keys[first], keys[(first + 1) % 3]], keys[randomBelow(3)]];
    const ending = ["return", "throw", "set", "set", "append", "append"][randomBelow(6)];
    const operation = { key: group, kind: "atomic", isFunction: true, steps: [] };
    const thrown = new Error("the function threw");
    const run = async (tx) => {
      const steps = [];
      for (const key of reads)
        steps.push({ kind: "check", key, expected: (await tx.get(key)).value ?? "" });
      operation.steps = steps;
      if (ending === "return") return;
      tx.set(written, value);
      if (ending === "throw") throw thrown;
      steps.push({ kind: "set", key: written, value });
      if (ending === "set") return;
      tx.append(logOf(group), value);
      steps.push({ kind: "append", key: logOf(group), value });
    };
    return this.record(operation, () =>
      bucket.transaction(run).catch((error) => {
        if (error !== thrown) throw error;
      }),
    );
  }
}

/** Returns one group's history, altered so that two appends that did not overlap have each other's numbers. */
export function withSwappedNumbers(history) {
  const appends = history.filter(({ kind, outcome }) => kind === "append" && outcome === "ok");
  for (const first of appends) {
    const second = appends.find(({ key, call }) => key === first.key && call > first.return);
    if (second === undefined) continue;
    const numbers = new Map([
      [first, second.number],
      [second, first.number],
    ]);
    const [group] = first.key.split("/");
    return history
      .filter(({ key }) => key.split("/")[0] === group)
      .map((op) => (numbers.has(op) ? { ...op, number: numbers.get(op) } : op));
  }
  throw new Error("the history has no two appends to one log");
}
