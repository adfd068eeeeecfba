/** The workloads of `bench apps`. Each checks its result, and returns rows of a label and a figure. */
import type { Database } from "../../src/index.ts";
import { median } from "../lib/statistics.ts";
import { formatFigure } from "../report/table.ts";
import { alternate, averageCells } from "../runner/rounds.ts";
import type { Appender } from "./appenders.ts";

export interface WorkloadInput {
  /** Each has a client of its own. */
  readonly databases: readonly Database[];
  readonly peer: Appender | undefined;
  readonly rounds: number;
  readonly seconds: number;
  /** The length of the long log. */
  readonly entryCount: number;
  /** The CPU time so far of this process and of the nodes. */
  cpuMs(): number;
}

type Rows = string[][];

export const clientCount = 8;
const contendingCount = 200;
const appenderCount = 64;
const shortLogLength = 100;
const entriesPerBatch = 10_000;
/** 100 bytes of JSON. */
const value = { name: "Ada", visits: 1e8, note: "v".repeat(57) };

export const workloads = {
  async contention({ databases, rounds }: WorkloadInput): Promise<Rows> {
    const groups = [databases.slice(0, 1), databases];
    const runs = await alternate(groups, rounds, incrementAtOnce);
    return groups.map(({ length }, i) => [
      `runs of each of ${contendingCount} functions on one key, ${length} client${length === 1 ? "" : "s"}`,
      median(runs[i]!).toFixed(2),
    ]);
  },

  async append({ databases: [db], peer, rounds, seconds }: WorkloadInput): Promise<Rows> {
    const own = { name: "everwrite", append: (entry: unknown) => db!.append("appended", entry) };
    const stores = peer === undefined ? [own] : [own, peer];
    const rates = await alternate(stores, rounds + 1, async ({ append }) => {
      const startedAt = performance.now();
      const counts = await Promise.all(
        Array.from({ length: appenderCount }, () => repeat(seconds, () => append(value))),
      );
      return (1000 * counts.reduce((a, b) => a + b)) / (performance.now() - startedAt);
    });
    return rowsOf(`appends/s of ${appenderCount} callers`, stores, rates);
  },

  async follow(input: WorkloadInput): Promise<Rows> {
    const { databases, entryCount, rounds } = input;
    const logs = [
      { name: `log of ${formatFigure(entryCount)}`, length: entryCount },
      { name: `log of ${shortLogLength}`, length: shortLogLength },
    ];
    for (const { name, length } of logs) await fillAndTrim(databases[0]!, name, length);
    const times = await alternate(logs, rounds + 1, async ({ name }) => {
      const db = databases[0]!;
      const after = await db.getNumber(name);
      const follower = db.readLog(name, { after, follow: true })[Symbol.asyncIterator]();
      const time = await cpuUsPerCall(input, async () => {
        const [next, number] = await Promise.all([follower.next(), db.append(name, value)]);
        if (next.value[0] !== number) throw new Error(`the follower missed entry ${number}`);
      });
      await follower.return?.();
      return time;
    });
    return rowsOf("CPU µs to append and follow an entry", logs, times);
  },

  async overhead(input: WorkloadInput): Promise<Rows> {
    const db = input.databases[0]!.prefix<number>("account/");
    const withFunction = () =>
      db.transaction(async (tx) => {
        const [a, b] = [await tx.get("a"), await tx.get("b")];
        tx.set("a", (a.value ?? 0) - 1);
        tx.set("b", (b.value ?? 0) + 1);
      });
    const withAtomic = async () => {
      const [a, b] = [await db.get("a"), await db.get("b")];
      await db.atomic([
        { type: "set", key: "a", value: (a.value ?? 0) - 1, ifVersion: a.version },
        { type: "set", key: "b", value: (b.value ?? 0) + 1, ifVersion: b.version },
      ]);
    };
    const ways = [
      { name: "transaction", call: withFunction },
      { name: "atomic", call: withAtomic },
    ];
    const times = await alternate(ways, input.rounds + 1, ({ call }) => cpuUsPerCall(input, call));
    return rowsOf("CPU µs for two reads and two writes", ways, times);
  },
};

/** Returns the average number of runs of a function. */
async function incrementAtOnce(databases: readonly Database[]): Promise<number> {
  const key = "contended";
  await databases[0]!.set(key, 0);
  let runCount = 0;
  const increment = (db: Database) =>
    db.transaction(async (tx) => {
      runCount += 1;
      tx.set(key, (await tx.get<number>(key)).value! + 1);
    });
  await Promise.all(
    Array.from({ length: contendingCount }, (_, i) => increment(databases[i % databases.length]!)),
  );
  const total = await databases[0]!.getNumber(key);
  if (total !== contendingCount) throw new Error(`${contendingCount} increments gave ${total}`);
  return runCount / contendingCount;
}

/** Writes the keys of a log directly, which is faster than appending, and deletes the first half. */
async function fillAndTrim(db: Database, log: string, length: number): Promise<void> {
  const keyOf = (number: number): string => `${log}/${String(number).padStart(16, "0")}`;
  for (let done = 0; done < length; done += entriesPerBatch) {
    const count = Math.min(entriesPerBatch, length - done);
    await db.setMany(
      Array.from({ length: count }, (_, i) => [keyOf(done + i + 1), value] as const),
    );
  }
  await db.set(log, length);
  await db.clear({ prefix: `${log}/`, lte: keyOf(length >> 1) });
}

async function cpuUsPerCall(
  { cpuMs, seconds }: WorkloadInput,
  call: () => unknown,
): Promise<number> {
  const before = cpuMs();
  const count = await repeat(seconds, call);
  return (1000 * (cpuMs() - before)) / count;
}

/** Returns the number of calls. */
async function repeat(seconds: number, call: () => unknown): Promise<number> {
  const endsAt = performance.now() + 1000 * seconds;
  let count = 0;
  for (; performance.now() < endsAt; count++) await call();
  return count;
}

/** The first round is a warm-up. */
function rowsOf(label: string, sides: readonly { name: string }[], figures: number[][]): Rows {
  const cells = averageCells(figures.map((all) => all.slice(1)));
  return sides.map(({ name }, i) => [`${label}, ${name}`, cells[i]!]);
}
