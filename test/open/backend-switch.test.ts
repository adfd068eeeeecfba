/** Calls keep their order, and apply once, while a database changes between the executor and the client backend. */
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { scopeKey } from "../../src/client/key-scope.ts";
import { type Database, open } from "../../src/index.ts";
import { InProcessCalls } from "../../src/server/in-process-calls.ts";
import { startNode } from "../../src/server/server.ts";
import { scratch } from "../cli/run-kvctl.ts";

const node = { partitions: 4 };
const keys = ["a", "b", "c"];

async function opened(location: string, settings: object = node) {
  const db = await open<number>(location, { node: settings });
  onTestFinished(() => db.close());
  return db;
}

function usesExecutor(db: Database<number>): boolean {
  return db[scopeKey].deps.executor.nodeFor("main", {}) !== undefined;
}

/** Makes calls of every kind without awaiting them, and compares each result with that of a model. */
class OrderedCalls {
  readonly #db: Database<number>;
  readonly #model = new Map<string, number>();
  readonly #checks: Promise<unknown>[] = [];
  #logLength = 0;
  #seed = 1;

  constructor(db: Database<number>) {
    this.#db = db;
  }

  /** At most two rounds are pending at a time. */
  async runUntil(isDone: () => boolean): Promise<void> {
    let earlier: Promise<unknown> | undefined;
    do {
      for (let i = 0; i < 12; i++) this.#call();
      const round = Promise.all(this.#checks.splice(0));
      await Promise.all([earlier, Promise.race([round, nextTurn()])]);
      earlier = round;
    } while (!isDone());
    await earlier;
    const entries = await this.#db.scan({ lt: "d" }).toArray();
    expect(new Map(entries.map(([key, { value }]) => [key, value]))).toEqual(this.#model);
  }

  #call(): void {
    const [db, model] = [this.#db, this.#model];
    const key = keys[this.#random(keys.length)];
    const old = model.get(key);
    const next = (old ?? 0) + 1;
    const check = (call: Promise<unknown>, wanted: unknown) =>
      this.#checks.push(call.then((result) => expect(result).toEqual(wanted)));
    const write = (call: Promise<unknown>) => {
      model.set(key, next);
      check(call, next);
    };
    const calls = [
      () => check(db.getNumber(key), old),
      () =>
        check(
          db.getMany(keys).then((all) => all.map(({ value }) => value)),
          keys.map((one) => model.get(one)),
        ),
      () => write(db.increment(key)),
      () => write(db.set(key, next).then(() => next)),
      () => write(db.setMany([0, next].map((value) => [key, value])).then(() => next)),
      () => write(db.modify(key, (n = 0) => n + 1)),
      () => write(db.modify(key, (n = 0) => nextTurn(n + 1))),
      () => write(db.atomic([{ type: "increment", key }]).then(([{ value }]) => value)),
      () => check(db.append("log", 0), ++this.#logLength),
      () =>
        check(
          db.delete(key).then(({ existed }) => existed),
          model.delete(key),
        ),
      () => check(db.clear({ prefix: key }), Number(model.delete(key))),
    ];
    calls[this.#random(calls.length)]();
  }

  #random(count: number): number {
    this.#seed = (this.#seed * 48_271) % 2_147_483_647;
    return this.#seed % count;
  }
}

test("calls keep their order while the executor declines every few of them", async () => {
  const db = await opened(":memory:");
  let [askedCount, roundCount] = [0, 0];
  const serves = vi.spyOn(InProcessCalls.prototype, "serves");
  serves.mockImplementation((bucket) => bucket === "main" && ++askedCount % 7 > 1);
  onTestFinished(() => serves.mockRestore());
  await new OrderedCalls(db).runUntil(() => ++roundCount === 40);
  expect(askedCount).toBeGreaterThan(12 * roundCount);
});

test("calls keep their order while this opener takes over the directory", async () => {
  const path = join(scratch(), "data");
  const [holder, db] = [await opened(path), await opened(path)];
  expect(usesExecutor(db)).toBe(false);
  let executorRounds = 0;
  await Promise.all([
    new OrderedCalls(db).runUntil(() => usesExecutor(db) && ++executorRounds === 5),
    holder.set("other", 1).then(() => holder.close()),
  ]);
});

test("calls keep their order while the ring gains a member", async () => {
  const db = await opened(join(scratch(), "data"), { ...node, listen: "127.0.0.1:0" });
  const [{ address }] = db[scopeKey].deps.ring().members;
  expect(usesExecutor(db)).toBe(true);
  const data = join(scratch(), "data");
  const joining = startNode({ ...node, data, listen: "127.0.0.1:0", join: [address] });
  onTestFinished(async () => (await joining).close());
  let clientRounds = 0;
  await Promise.all([
    new OrderedCalls(db).runUntil(() => !usesExecutor(db) && ++clientRounds === 5),
    joining,
  ]);
});
