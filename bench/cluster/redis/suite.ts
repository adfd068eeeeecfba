/** `bench redis`: measures the Redis port beside the Node client and beside Redis. */
import { mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect } from "../../../src/index.ts";
import { parseBenchArguments, parseIntegerFlag, UsageError } from "../../lib/arguments.ts";
import { withTempDirectory } from "../../lib/cleanup.ts";
import type { BenchOutput } from "../../lib/output.ts";
import {
  captureEnvironment,
  describeEnvironment,
  environmentWarnings,
} from "../../report/environment.ts";
import { isInstalled, stopAll } from "../servers.ts";
import { spawnBenchCluster } from "../stores/everwrite.ts";
import { useBaselineBuild } from "../stores/everwrite-build.ts";
import { startRedis } from "../stores/redis.ts";
import { collectionTable } from "./collections.ts";
import { pipelineTable } from "./pipelines.ts";
import { clientTable, durabilityTable, type Timing } from "./throughput.ts";

const partNames = ["clients", "durability", "collections", "pipelines"];

const redisUsage = `\
bench redis [PART…]    measure the Redis port of three nodes (default: every part)
  clients              SET, GET and INCR with redis-benchmark, beside the Node client
  durability           SET beside three Redis servers that sync every write, and beside default Redis
  collections          the cost of an update, by the size of the collection
  pipelines            the commands per second of one pipelined connection, on three and on five nodes

--baseline D           package directory of another build, which pipelines also measures
--rounds 3             number of rounds; the rows of a part are interleaved
--seconds 3            duration of each measurement
--warm-up S            seconds of load before a row's first round (default: twice --seconds)
--dir D                server data directory (default: the system's temporary directory)`;

export async function runRedisSuite(argv: readonly string[], output: BenchOutput): Promise<number> {
  const { values, positionals } = parseBenchArguments(argv, {
    rounds: { type: "string", default: "3" },
    seconds: { type: "string", default: "3" },
    "warm-up": { type: "string" },
    baseline: { type: "string" },
    dir: { type: "string", default: tmpdir() },
    help: { type: "boolean", short: "h" },
  });
  if (values.help) {
    output.print(redisUsage);
    return 0;
  }
  const parts = positionals.length === 0 ? partNames : positionals;
  const unknown = parts.find((part) => !partNames.includes(part));
  if (unknown !== undefined)
    throw new UsageError(
      `bench redis: unknown part ${unknown}; choose from ${partNames.join(", ")}`,
    );
  for (const [part, program] of [
    ["clients", "redis-benchmark"],
    ["durability", "redis-server"],
  ] as const)
    if (parts.includes(part) && !isInstalled(program))
      throw new Error(`bench redis ${part} needs ${program} on the PATH`);
  const seconds = parseIntegerFlag("seconds", values.seconds, { min: 1, max: 3600 });
  const timing: Timing = {
    seconds,
    rounds: parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 }),
    warmUpSeconds: parseIntegerFlag("warm-up", values["warm-up"] ?? `${2 * seconds}`, {
      min: 1,
      max: 7200,
    }),
    note: output.note,
  };
  const environment = captureEnvironment();
  output.print(describeEnvironment(environment));
  for (const warning of environmentWarnings(environment)) output.print(`warning: ${warning}`);
  mkdirSync(values.dir, { recursive: true });
  if (values.baseline !== undefined) useBaselineBuild(values.baseline);
  await withTempDirectory(values.dir, async (directory) => {
    if (parts.some((part) => part !== "pipelines")) await measure(directory, parts, timing, output);
    if (!parts.includes("pipelines")) return;
    for (const nodes of [3, 5])
      output.print(
        `\n${await pipelineTable(directory, nodes, values.baseline !== undefined, timing)}`,
      );
  });
  return 0;
}

async function measure(
  directory: string,
  parts: readonly string[],
  timing: Timing,
  output: BenchOutput,
) {
  await using cleanup = new Cleanup();
  const settings = { redis: "127.0.0.1:0" };
  const nodes = await spawnBenchCluster({ directory, nodes: 3, durability: "sync", settings });
  const servers = nodes.map(({ server }) => server);
  cleanup.add(() => stopAll(servers));
  const port = Number(new URL(nodes[0]!.redisUrl!).port);
  const pids = servers.map(({ pid }) => pid);
  if (parts.includes("clients")) {
    const client = await connect(nodes.map(({ address }) => address));
    cleanup.add(() => client.close());
    await client.createBucket("redis0", { consistent: true });
    output.print(`\n${await clientTable(client.bucket("redis0"), { port, pids }, timing)}`);
  }
  if (parts.includes("durability")) {
    const start = async (name: string, ...settings: [replicas: number, appendfsync?: string]) => {
      mkdirSync(join(directory, name));
      const { endpoints, pids, stop } = await startRedis(join(directory, name), ...settings);
      cleanup.add(stop);
      return { port: Number(endpoints[0]!.split(":")[1]), pids };
    };
    const targets = {
      everwrite: { port, pids },
      synced: await start("synced", 2, "always"),
      plain: await start("plain", 0),
    };
    output.print(`\n${await durabilityTable(targets, timing)}`);
  }
  if (parts.includes("collections"))
    output.print(`\n${await collectionTable({ port, pids }, timing)}`);
}

/** Runs its actions in reverse order. */
class Cleanup {
  readonly #actions: (() => Promise<void>)[] = [];

  add(action: () => Promise<void>): void {
    this.#actions.unshift(action);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const action of this.#actions) await action();
  }
}
