/** The `pipelines` part of `bench redis`: one pipelined connection, on three and on five nodes. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { stopAll } from "../servers.ts";
import { spawnBenchCluster } from "../stores/everwrite.ts";
import { baselineBuild, currentBuild } from "../stores/everwrite-build.ts";
import { type Argv, RedisConnection } from "./connection.ts";
import {
  loop,
  measureRows,
  type Row,
  randomKey,
  type Target,
  type Timing,
  value,
} from "./throughput.ts";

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
  hasBaseline: boolean,
  timing: Timing,
): Promise<string> {
  const targets: Target[] = [];
  const stops: (() => Promise<void>)[] = [];
  try {
    for (const build of hasBaseline ? [baselineBuild, currentBuild] : [currentBuild]) {
      const own = join(directory, `pipelines-${nodes}-${targets.length}`);
      mkdirSync(own);
      const settings = { redis: "127.0.0.1:0" };
      const started = await spawnBenchCluster({
        directory: own,
        nodes,
        durability: "sync",
        settings,
        build,
      });
      const servers = started.map(({ server }) => server);
      stops.push(() => stopAll(servers));
      const port = Number(new URL(started.at(-1)!.redisUrl!).port);
      targets.push({ port, pids: servers.map(({ pid }) => pid) });
    }
    const rows = pipelines.flatMap((pipeline) => {
      const name = `${nodes} nodes, ${pipeline.length} × ${pipeline.name}`;
      const current = rowOf(name, pipeline, targets.at(-1)!);
      if (!hasBaseline) return [current];
      const baseline = rowOf(`${name}, baseline`, pipeline, targets[0]!);
      return [baseline, { ...current, baseline }];
    });
    return await measureRows(rows, timing, "the baseline");
  } finally {
    for (const stop of stops) await stop();
  }
}

function rowOf(
  name: string,
  { length, commands }: (typeof pipelines)[number],
  { port, pids }: Target,
): Row {
  const run: Row["run"] = async (seconds) => {
    const connection = await RedisConnection.open(port);
    const send = (): Promise<unknown> => {
      const pipeline: Argv[] = [];
      while (pipeline.length < length) pipeline.push(...commands());
      return connection.run(...pipeline);
    };
    const result = await loop(1, seconds, send).finally(() => connection.close());
    return { operations: length * result.operations, seconds: result.seconds };
  };
  return { name, pids, run };
}
