/** Measures one connection's updates of a collection, up to the size limit of a value. */

import { alignColumns, formatFigure } from "../../report/table.ts";
import { checkedLoop } from "../load-generator.ts";
import { type Argv, RedisConnection } from "../redis-connection.ts";
import { measure, type Target, type Timing } from "./throughput.ts";

interface Kind {
  /** The command that adds elements, and its arguments for one of them. */
  readonly add: string;
  element(name: string, index: number): Argv;
  /** The `count`th update. It keeps the size about constant. */
  update(key: string, size: number, count: number): Argv;
}

/** With about 20 bytes per element, the last is close to 1 MiB. */
const sizes = [50, 500, 5_000, 45_000];
const nameOf = (index: number, length = 12): string => `${index}`.padStart(length, "0");

const kinds: Readonly<Record<string, Kind>> = {
  HSET: {
    add: "HSET",
    element: (name) => [name, nameOf(0, 8)],
    update: (key, size, count) => ["HSET", key, nameOf(count % size), nameOf(count, 8)],
  },
  LSET: {
    add: "RPUSH",
    element: (name) => [name.padEnd(21)],
    update: (key, size, count) => ["LSET", key, count % size, nameOf(count, 21)],
  },
  "SADD, SREM": {
    add: "SADD",
    element: (name) => [name.padEnd(21)],
    update: (key, _, count) => [count % 2 === 0 ? "SADD" : "SREM", key, "added"],
  },
  ZADD: {
    add: "ZADD",
    element: (name, index) => [1e7 + index, name],
    update: (key, size, count) => ["ZADD", key, 2e7 + count, nameOf(count % size)],
  },
};

export async function collectionTable({ port, pids }: Target, timing: Timing): Promise<string> {
  using connection = await RedisConnection.open(port);
  const lines = [
    ["ms per update (server CPU ms)", ...sizes.map((size) => `${formatFigure(size)} elements`)],
  ];
  for (const [name, { add, element, update }] of Object.entries(kinds)) {
    timing.step(name);
    const cells = [name];
    for (const size of sizes) {
      const key = `${name} ${size}`;
      const elements = Array.from({ length: size }, (_, i) => element(nameOf(i), i));
      await connection.run([add, key, ...elements.flat()]);
      let count = 0;
      const run = (seconds: number) =>
        checkedLoop({
          callers: 1,
          seconds,
          operate: () => connection.run(update(key, size, count++)),
        });
      await run(timing.seconds / 3);
      const { rate, cpuUs } = await measure(pids, () => run(timing.seconds / 3));
      cells.push(`${formatFigure(1000 / rate)} (${formatFigure(cpuUs / 1000)})`);
      await connection.run(["DEL", key]);
    }
    lines.push(cells);
  }
  return alignColumns(lines);
}
