/** Fault kinds have independent schedules and random streams. */
import { expect, test } from "vitest";
import { SimCluster } from "../cluster.ts";
import { DiskLossBudget } from "../disk-loss-budget.ts";
import { lossyNetwork } from "../network.ts";
import { Operator } from "../operator.ts";
import { faultKindNames, selectFaultKinds, selectNetworkConditions } from "./catalog.ts";
import { randomStream, runWithFaults, scheduleFaults } from "./schedule.ts";

const seeds = [1, 2, 3, 4, 5, 6, 7, 8];
const ms = 60_000;

function scheduleFor(seed: number, without: readonly string[]): string[] {
  const faults = scheduleFaults({
    seed,
    ms,
    kinds: selectFaultKinds({ seed, without }, new Operator()),
  });
  return faults.map(({ name, at }) => `${at} ${name}`);
}

test("disabling one fault kind does not change the schedule of the others", () => {
  for (const seed of seeds) {
    const before = scheduleFor(seed, []);
    for (const name of faultKindNames(new Operator())) {
      const rest = before.filter((fault) => fault.replace(/^\d+ | \d+$/g, "") !== name);
      expect(scheduleFor(seed, [name]), `seed ${seed} without ${name}`).toEqual(rest);
    }
  }
});

test("a fault's random choices do not depend on other faults", async () => {
  const collectDraws = async (script?: readonly string[]): Promise<Map<string, number>> => {
    const cluster = new SimCluster({ seed: 1, nodes: 3 });
    await cluster.start();
    const draws = new Map<string, number>();
    const kinds = ["first", "second"].map((name) => ({
      name,
      everyMs: 300,
      inject: (_cluster: SimCluster, random: ReturnType<typeof randomStream>) => {
        draws.set(
          `${name} ${[...draws.keys()].filter((one) => one.startsWith(name)).length + 1}`,
          0,
        );
        return `${random.below(1e6)}`;
      },
    }));
    const injected: string[] = [];
    const faultLog = await runWithFaults(cluster, { seed: 5, ms: 3_000, kinds, script, injected });
    return new Map(injected.map((name, i) => [name, Number(faultLog[i]?.split(" ")[2])]));
  };
  const all = await collectDraws();
  expect(all.size).toBeGreaterThan(6);
  const some = [...all.keys()].filter((_, i) => i % 3 === 0);
  const fewer = await collectDraws(some);
  expect([...fewer]).toEqual([...all].filter(([name]) => some.includes(name)));
});

test("eight seeds cover every fault kind, and frame faults can be disabled", () => {
  const names = faultKindNames(new Operator());
  const covered = new Set(
    seeds.flatMap((seed) =>
      selectFaultKinds({ seed, without: [] }, new Operator()).map(({ name }) => name),
    ),
  );
  const frameFaults = ["latency", "loss", "repeat", "echo"];
  expect([...covered, ...frameFaults].sort()).toEqual([...names].sort());
  expect(covered.size).toBeGreaterThanOrEqual(25);
  const disabled = selectNetworkConditions({ seed: 1, without: frameFaults });
  expect(disabled).toMatchObject({ loss: 0, repeat: 0, echo: 0, delayMsMax: 2 });
});

test("a run destroys one disk, or a minority of disks if it allows data loss", async () => {
  const cluster = new SimCluster({ seed: 2, nodes: 5 });
  await cluster.start();
  const within = new DiskLossBudget({ allowsDataLoss: false });
  expect(within.mayDestroy(cluster, 1)).toBe(true);
  within.recordLoss();
  expect(within.mayDestroy(cluster, 2)).toBe(false);
  const beyond = new DiskLossBudget({ allowsDataLoss: true });
  beyond.recordLoss();
  expect(beyond.mayDestroy(cluster, 2)).toBe(true);
  beyond.damaged.add(1);
  expect(beyond.mayDestroy(cluster, 2)).toBe(true);
  cluster.destroy(2);
  expect(beyond.mayDestroy(cluster, 3)).toBe(false);
});

test("every fault kind takes effect within 12 attempts", async () => {
  const cluster = new SimCluster({ seed: 3, nodes: 8, diskMsMax: 5 });
  await cluster.start();
  const operator = new Operator(new DiskLossBudget({ allowsDataLoss: true }));
  const descriptions = new Map<string, string>();
  cluster.network.recordsFrames = true;
  cluster.network.conditions = lossyNetwork;
  for (const kind of allFaultKinds(operator)) {
    for (let attempt = 0; attempt < 12 && !descriptions.has(kind.name); attempt++) {
      for (const id of cluster.stopped) await operator.start(cluster, id);
      // Some faults apply only to a stopped node. A disk rollback also requires that the node
      // restarted after an earlier attempt copied its disk.
      cluster.crash(cluster.ids[0] ?? 1);
      const description = await kind.inject(cluster, randomStream(attempt, kind.name));
      if (description !== "") descriptions.set(kind.name, description);
      await cluster.run(200);
    }
  }
  const missing = allFaultKinds(operator).filter(({ name }) => !descriptions.has(name));
  expect(missing.map(({ name }) => name)).toEqual([]);
});

function allFaultKinds(operator: Operator) {
  const byName = new Map(
    Array.from({ length: 40 }, (_, seed) => selectFaultKinds({ seed, without: [] }, operator))
      .flat()
      .map((kind) => [kind.name, kind]),
  );
  // Run these kinds first and in order: "remove" needs a node that "lose" destroyed, and "join"
  // needs the removal to bring the cluster below its member limit.
  const first = ["lose", "remove", "join"];
  const orderOf = (name: string): number => (first.includes(name) ? first.indexOf(name) : 9);
  return [...byName.values()].sort((a, b) => orderOf(a.name) - orderOf(b.name));
}
