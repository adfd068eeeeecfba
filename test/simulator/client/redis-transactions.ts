/** Redis commands over several keys of a group: MULTI, WATCH, scripts, MSET, MSETNX and RENAME. */
import { ClusterError } from "../../../src/errors.ts";
import { observeRedis, redisCommandFor } from "../consistent/redis.ts";
import { type ModelKey, numberIn, type Observation } from "../model/history.ts";
import type { Caller } from "./caller.ts";
import type { Operation } from "./key-operations.ts";
import { connect, openRedis, throwIfClusterError } from "./listener-operations.ts";
import { type Part, pickGroupKeys, transact } from "./transaction-operations.ts";

type Run = ReturnType<typeof openRedis>["run"];

interface Plan {
  readonly parts: readonly Part[];
  /** Returns an observation for each part that has one. */
  perform(run: Run): Promise<readonly Observation[]>;
}

const swapScript = `
local old = {}
for i, key in ipairs(KEYS) do old[i] = redis.call("getset", key, ARGV[i]) end
return old`;

/** Splits the reply to EXEC or to a script, which has no nested array. */
function itemsOf(reply: string): string[] {
  if (reply === "*-1\r\n") throw new ClusterError("PRECONDITION_FAILED", "a watched key changed");
  const items = reply.match(/\$\d+\r\n.*\r\n|[$:+-].*\r\n/g) ?? [];
  for (const item of items) throwIfClusterError(item);
  if (!reply.startsWith("*") || items.some((item) => item.startsWith("-")))
    throw new Error(`a Redis transaction failed: ${reply}`);
  return items;
}

async function exec(run: Run, commands: readonly string[][]): Promise<string[]> {
  return itemsOf(await run(["multi"], ...commands, ["exec"]));
}

function observe(kind: "get" | "set" | "delete" | "increment", reply: string): Observation {
  const { result, existed } = observeRedis(kind, reply);
  if (kind === "set" || kind === "delete") return { existed };
  if (result === undefined) return { values: [] };
  return { values: [kind === "get" ? numberIn(reply.split("\r\n")[1]!) : result] };
}

function setOf(key: ModelKey): Part {
  return { key, kind: "set", amount: key.nextAmount() };
}

function textOf({ key, amount }: Part): string {
  return key.add(undefined, amount!);
}

function setMany(command: "mset" | "msetnx", keys: readonly ModelKey[]): Plan {
  const condition = command === "msetnx" ? "absent" : undefined;
  const parts = keys.map((key): Part => ({ ...setOf(key), condition }));
  const perform = async (run: Run) => {
    const reply = await run([command, ...parts.flatMap((part) => [part.key.name, textOf(part)])]);
    if (reply === ":0\r\n") throw new ClusterError("PRECONDITION_FAILED", "a key exists");
    observeRedis("set", reply);
    return [];
  };
  return { parts, perform };
}

const plans: readonly ((keys: readonly ModelKey[], caller: Caller) => Plan)[] = [
  (keys) => setMany("mset", keys),
  (keys, caller) => setMany(caller.chance(50) ? "mset" : "msetnx", keys),

  function multi(keys, caller) {
    const kinds = ["get", "get", "set", "delete", "increment"] as const;
    const parts = keys.map((key) => {
      const kind = caller.pick(key.encoding === "decimal" ? kinds : kinds.slice(0, -1))!;
      if (kind === "get" || kind === "delete") return { key, kind };
      return { key, kind, amount: key.nextAmount(), ttlMs: caller.pickTtlMs() };
    });
    const commands = parts.map(({ key, kind, amount, ttlMs }) =>
      redisCommandFor(key.name, { kind, value: amount, by: amount, ttlMs }),
    );
    const perform = async (run: Run) =>
      (await exec(run, commands)).map((item, i) => observe(parts[i]!.kind, item));
    return { parts, perform };
  },

  function script(keys) {
    const sets = keys.map(setOf);
    const argv = [`${keys.length}`, ...keys.map(({ name }) => name), ...sets.map(textOf)];
    return {
      parts: [...keys.map((key): Part => ({ key, kind: "get" })), ...sets],
      perform: async (run) =>
        itemsOf(await run(["eval", swapScript, ...argv])).map((item) => observe("get", item)),
    };
  },

  /** A value belongs to one key in the model, so the source first gets a value of the target. */
  function rename(keys) {
    const [source, set] = [keys.at(-1)!, setOf(keys[0]!)];
    const commands = [
      ["set", source.name, textOf(set)],
      ["rename", source.name, set.key.name],
    ];
    return {
      parts: source === set.key ? [set] : [{ key: source, kind: "delete" }, set],
      perform: (run) => exec(run, commands).then(() => []),
    };
  },

  /** Adds to the first key, and depends on the others. A successful EXEC shows that none has changed. */
  function watch(keys) {
    const [key, ...others] = keys as [ModelKey, ...ModelKey[]];
    const amount = key.nextAmount();
    const perform = async (run: Run) => {
      await run(["watch", ...keys.map(({ name }) => name)]);
      const replies: string[] = [];
      for (const { name } of keys) replies.push(await run(["get", name]));
      const text = key.add(replies[0]!.split("\r\n")[1] || undefined, amount);
      await exec(run, [["set", key.name, text, "keepttl"]]);
      return replies.map((reply) => observe("get", reply)).with(0, { values: [numberIn(text)] });
    };
    const reads = others.map((other): Part => ({ key: other, kind: "get" }));
    return { parts: [{ key, kind: "modify", amount }, ...reads], perform };
  },
];

export const redisTransactionOperations: Record<string, Operation> = {
  "redis-atomic": (caller, name) => {
    const bucket = caller.pickBucket(({ kind }) => kind === "redis");
    const connection = bucket && connect(caller, name, "set");
    if (bucket === undefined || connection === undefined) return undefined;
    const { parts, perform } = caller.pick(plans)!(pickGroupKeys(caller, bucket), caller);
    const unversioned = parts.map((part) => ({ ...part, isRedis: true }));
    return transact(caller, connection.attempt, bucket, unversioned, () =>
      connection.send((...node) => perform(openRedis(...node).run)),
    );
  },
};
