/** The `pipelines` part of `bench redis`: one pipelined connection, on three and on five nodes. */

import { join } from "node:path";
import type { EverwriteBuild } from "../../lib/builds.ts";
import { currentBuild } from "../../lib/builds.ts";
import { Cleanup } from "../../lib/cleanup.ts";
import { checkedLoop } from "../load-generator.ts";
import { spawnBenchCluster, withRedisPort } from "../nodes.ts";
import { type Argv, RedisConnection } from "../redis-connection.ts";
import { measureRows, type Row, randomKey, type Target, type Timing, value } from "./throughput.ts";

const set = (): Argv => ["SET", randomKey("key"), value];

/** Each pipeline repeats its commands until it has `length` of them. */
const pipelines: readonly { name: string; length: number; commands: () => Argv[] }[] = [
  { name: "SET", length: 64, commands: () => [set()] },
  { name: "SET and INCR of one counter", length: 64, commands: () => [set(), ["INCR", "count"]] },
  { name: "SET and GET", length: 64, commands: () => [set(), ["GET", randomKey("key")]] },
  { name: "SET", length: 4, commands: () => [set()] },
];

/** Connects to the last node, which on three nodes forwards every command. */
export async function pipelineTable(
  directory: string,
  nodes: number,
  baseline: EverwriteBuild | undefined,
  timing: Timing,
): Promise<string> {
  await using cleanup = new Cleanup();
  const start = async (name: string, build: EverwriteBuild): Promise<Target> => {
    const { redisPorts, pids, stop } = await spawnBenchCluster({
      directory: join(directory, name),
      nodes,
      durability: "sync",
      settings: withRedisPort,
      build,
    });
    cleanup.defer(stop);
    return { port: redisPorts.at(-1)!, pids };
  };
  const theirs = baseline && (await start("baseline", baseline));
  const ours = await start("current", currentBuild);
  const rows = pipelines.flatMap((pipeline) => {
    const name = `${nodes} nodes, ${pipeline.length} × ${pipeline.name}`;
    const row = rowOf(name, pipeline, ours);
    if (theirs === undefined) return [row];
    const baselineRow = rowOf(`${name}, baseline`, pipeline, theirs);
    return [baselineRow, { ...row, baseline: baselineRow }];
  });
  return await measureRows(rows, timing, "the baseline");
}

function rowOf(
  name: string,
  { length, commands }: (typeof pipelines)[number],
  { port, pids }: Target,
): Row {
  const run: Row["run"] = async (seconds) => {
    using connection = await RedisConnection.open(port);
    const send = (): Promise<unknown> => {
      const pipeline: Argv[] = [];
      while (pipeline.length < length) pipeline.push(...commands());
      return connection.run(...pipeline);
    };
    const result = await checkedLoop({ callers: 1, seconds, operate: send });
    return { operations: length * result.operations, seconds: result.seconds };
  };
  return { name, pids, run };
}
