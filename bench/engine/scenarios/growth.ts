/**
 * Compares read rates with 10 % and 100 % of the keys, and measures a load in random order. The
 * load rate includes the wait for pending compactions. Both sizes do the same number of reads in
 * separate processes, so that the second does not benefit from JIT warm-up.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { Values } from "../../lib/keys.ts";
import { rowLabel } from "../../lib/measurement.ts";
import { diskBytes, usage } from "../../lib/resources.ts";
import type { Fact, SceneRequest } from "../../lib/scenario.ts";
import { workloads } from "../../lib/workloads.ts";
import { givenBytes, load, loadAndRest, rest } from "../load.ts";
import { runRow } from "../row-runner.ts";
import type { Target } from "../target.ts";
import { targetNamed } from "../targets/all.ts";

const secondsMax = 10;
const keptLeast = 75;

/** Measures reads with n / 10 keys. */
export async function growthSmall(request: SceneRequest): Promise<Fact[]> {
  const n = Math.floor(request.n / 10);
  return withTarget(request, "small", async (target, directory) => {
    await loadAndRest({ target, n, values: new Values(request.valueBytes) });
    return readRates({ request, target, directory, n });
  });
}

/** Measures the load and reads with n keys. */
export async function growthLarge(request: SceneRequest): Promise<Fact[]> {
  return withTarget(request, "large", async (target, directory) => {
    const loaded = await timedLoad(request, target, directory);
    await rest(target);
    return [...loaded, ...(await readRates({ request, target, directory, n: request.n }))];
  });
}

/** Reports each read rate at both sizes, and the large-size rate as a percentage of the small. */
export function keptFacts(few: readonly Fact[], all: readonly Fact[]): Fact[] {
  return all.flatMap((fact): Fact[] => {
    const before = few.find(({ name }) => name === fact.name);
    if (before === undefined) return [fact];
    const { engine, name } = fact;
    const kept = { engine, name: `${name}, kept`, value: (100 * fact.value) / before.value };
    return [
      { ...before, name: `${name}, a tenth of the keys` },
      { ...fact, name: `${name}, all keys` },
      { ...kept, unit: "%", goal: { least: keptLeast } },
    ];
  });
}

async function timedLoad(
  { engine, n, valueBytes }: SceneRequest,
  target: Target,
  directory: string,
): Promise<Fact[]> {
  const values = new Values(valueBytes);
  const before = usage();
  let lastTenthAt = before.at;
  let filledAt = before.at;
  const ended = await load({
    target,
    n,
    values,
    onBatch: (entries) => {
      filledAt = performance.now();
      if (entries <= 0.9 * n) lastTenthAt = filledAt;
    },
  });
  const after = usage();
  const given = givenBytes(n, values);
  const facts: Fact[] = [
    fact("load, drained", (1000 * n) / (ended - before.at), "/s"),
    fact("load, last tenth", (1000 * (n / 10)) / (filledAt - lastTenthAt), "/s"),
    fact("load, last tenth with drain", (1000 * (n / 10)) / (ended - lastTenthAt), "/s"),
    fact("drain behind the load", (ended - filledAt) / 1000, "s"),
    fact("space amplification", diskBytes(directory) / given, "×"),
  ];
  if (after.writtenBytes !== undefined && before.writtenBytes !== undefined) {
    const written = after.writtenBytes - before.writtenBytes;
    facts.push(fact("write amplification", written / given, "×"));
  }
  return facts;

  function fact(name: string, value: number, unit: string): Fact {
    return { engine, name, value, unit };
  }
}

interface ReadRequest {
  readonly request: SceneRequest;
  readonly target: Target;
  readonly directory: string;
  readonly n: number;
}

async function readRates({ request, target, directory, n }: ReadRequest): Promise<Fact[]> {
  const { engine } = request;
  const facts: Fact[] = [];
  const values = new Values(request.valueBytes);
  const operations = Math.floor(request.n / 10);
  const reads = workloads.filter(
    ({ plan, durability }) => plan === "stored" && durability === "read",
  );
  for (const workload of reads) {
    for (const callers of workload.callers) {
      const shape = { target, workload, callers, n, operations, values, secondsMax, directory };
      const measured = await runRow({ ...shape, seed: callers, unchecked: false });
      const name = rowLabel({ workload: workload.name, callers, n, valueBytes: values.bytes });
      if (measured !== undefined) facts.push({ engine, name, value: measured.rate, unit: "/s" });
    }
  }
  return facts;
}

async function withTarget<T>(
  { engine, directory }: SceneRequest,
  name: string,
  use: (target: Target, directory: string) => Promise<T>,
): Promise<T> {
  const place = join(directory, name);
  mkdirSync(place);
  const target = await targetNamed(engine).open({ directory: place, durable: false });
  try {
    return await use(target, place);
  } finally {
    await target.close();
  }
}
