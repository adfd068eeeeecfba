/** The commands of sets. */

import type { Argv } from "../../updates/redis-update.ts";
import { syntaxError } from "../errors.ts";
import { parseCount } from "../numbers.ts";
import type { RedisKey } from "../redis-key.ts";
import type { Reply } from "../reply.ts";
import { type KeyCommands, mayBeSlow, read, write } from "./command.ts";
import {
  memberFinder,
  randomMembers,
  removeMembers,
  samplePositions,
  scanMembers,
  withoutPositions,
} from "./members.ts";

export const setCommands: KeyCommands = {
  scard: read(2, (key) => key.items("set").length),
  smembers: read(2, (key) => ({ type: "set", items: key.items("set") })),
  sismember: read(3, (key, [member]) => Number(key.items("set").includes(member!))),
  smismember: read(-3, (key, members) =>
    members.map(memberFinder(key.items("set"), 1, members.length)).map((at) => Number(at !== -1)),
  ),
  srandmember: read(-2, (key, args) => randomMembers(key, "set", args), mayBeSlow),
  sscan: read(-3, (key, args) => scanMembers(key, "set", args), mayBeSlow),
  sadd: write(-3, add),
  srem: write(-3, (key, members) => removeMembers(key, "set", members)),
  spop: write(-2, pop),
};

function add(key: RedisKey, members: Argv): number {
  const items = key.items("set");
  const find = memberFinder(items, 1, members.length);
  const added = [...new Set(members)].filter((member) => find(member) === -1);
  if (added.length > 0) key.setItems("set", items.concat(added));
  return added.length;
}

function pop(key: RedisKey, args: Argv): Reply {
  if (args.length > 1) throw syntaxError();
  const positions = samplePositions(key, "set", parseCount(args[0] ?? "1"));
  const items = key.items("set");
  if (positions.length > 0) key.setItems("set", withoutPositions(items, 1, new Set(positions)));
  const members = positions.map((at) => items[at]!);
  return args.length === 0 ? (members[0] ?? null) : { type: "set", items: members };
}
