/** Unions, intersections and differences. Every operand is the same key, which may be repeated. */

import type { Argv } from "../../updates/redis-update.ts";
import { syntaxError } from "../errors.ts";
import { parseAtLeast, parseDouble } from "../numbers.ts";
import type { RedisKey } from "../redis-key.ts";
import { double, type Reply } from "../reply.ts";
import { allKeys, type KeyCommands, optionName, type RedisKeyCommand, read } from "./command.ts";

type Operation = "union" | "inter" | "diff";
type Aggregate = (a: number, b: number) => number;

const countedKeys = { keys: { countAt: 1 } };
/** As in Redis, an undefined result such as inf - inf is 0. */
const orZero = (score: number): number => (Number.isNaN(score) ? 0 : score);
const aggregates: ReadonlyMap<string, Aggregate> = new Map<string, Aggregate>([
  ["sum", (a, b) => orZero(a + b)],
  ["min", (a, b) => (b < a ? b : a)],
  ["max", (a, b) => (b > a ? b : a)],
]);

export const setAlgebraCommands: KeyCommands = {
  sunion: setCommand("union"),
  sinter: setCommand("inter"),
  sdiff: setCommand("diff"),
  sintercard: read(
    -3,
    (key, _, argv) => Math.min(parseLimit(argv), key.items("set").length),
    countedKeys,
  ),
};

export const sortedSetAlgebraCommands: KeyCommands = {
  zunion: sortedSetCommand("union"),
  zinter: sortedSetCommand("inter"),
  zdiff: sortedSetCommand("diff"),
  zintercard: read(
    -3,
    (key, _, argv) => Math.min(scoredMembers(key).length, parseLimit(argv)),
    countedKeys,
  ),
};

function setCommand(operation: Operation): RedisKeyCommand {
  const run = (key: RedisKey, others: Argv): Reply => {
    const items = key.items("set").slice();
    return { type: "set", items: operation === "diff" && others.length > 0 ? [] : items };
  };
  return read(-2, run, { keys: allKeys });
}

function sortedSetCommand(operation: Operation): RedisKeyCommand {
  const run = (key: RedisKey, _: Argv, argv: Argv): Reply => {
    const members = scoredMembers(key);
    const { weights, aggregate, hasScores } = parseOptions(argv, operation);
    if (operation === "diff" && weights.length > 1) return [];
    const scoreOf = (score: number): number =>
      weights.map((weight) => orZero(weight * score)).reduce(aggregate);
    const sorted = members
      .map(({ member, score }) => ({ member, score: scoreOf(score) }))
      .sort((a, b) => ((a.score === b.score ? a.member < b.member : a.score < b.score) ? -1 : 1));
    if (!hasScores) return sorted.map(({ member }) => member);
    return { type: "pairs", items: sorted.flatMap(({ member, score }) => [member, double(score)]) };
  };
  return read(-3, run, { ...countedKeys, mayBeSlow: true });
}

/** A set counts as a sorted set whose scores are 1. */
function scoredMembers(key: RedisKey): { member: string; score: number }[] {
  if (key.type === "set")
    return key
      .items("set")
      .slice()
      .map((member) => ({ member, score: 1 }));
  const items = key.items("zset").slice();
  return Array.from({ length: items.length / 2 }, (_, i) => ({
    member: items[2 * i]!,
    score: Number(items[2 * i + 1]),
  }));
}

function parseOptions(argv: Argv, operation: Operation) {
  const count = Number(argv[1]);
  let [weights, aggregate, hasScores] = [
    Array<number>(count).fill(1),
    aggregates.get("sum"),
    false,
  ];
  for (let i = 2 + count; i < argv.length; i++) {
    const name = optionName(argv[i]);
    if (name === "withscores") hasScores = true;
    else if (operation === "diff") throw syntaxError();
    else if (name === "weights" && i + count < argv.length)
      weights = weights.map(() => parseDouble(argv[++i]!));
    else aggregate = name === "aggregate" ? aggregates.get(optionName(argv[++i])) : undefined;
    if (aggregate === undefined) throw syntaxError();
  }
  return { weights, aggregate: aggregate!, hasScores };
}

/** Returns the `LIMIT` after the keys, or Infinity if it is 0 or absent. */
function parseLimit(argv: Argv): number {
  let limit = 0;
  for (let i = 2 + Number(argv[1]); i < argv.length; i += 2) {
    if (optionName(argv[i]) !== "limit" || i + 1 === argv.length) throw syntaxError();
    limit = parseAtLeast(0, argv[i + 1]!, "LIMIT can't be negative");
  }
  return limit || Number.POSITIVE_INFINITY;
}
