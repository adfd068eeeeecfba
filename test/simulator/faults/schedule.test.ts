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
    const world = new SimCluster({ seed: 1, nodes: 3 });
    await world.start();
    const draws = new Map<string, number>();
    const kinds = ["first", "second"].map((name) => ({
      name,
      everyMs: 300,
      strike: (_world: SimCluster, random: ReturnType<typeof randomStream>) => {
        draws.set(
          `${name} ${[...draws.keys()].filter((one) => one.startsWith(name)).length + 1}`,
          0,
        );
        return `${random.below(1e6)}`;
      },
    }));
    const struck: string[] = [];
    const done = await runWithFaults(world, { seed: 5, ms: 3_000, kinds, script, struck });
    return new Map(struck.map((name, i) => [name, Number(done[i]?.split(" ")[2])]));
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
  const world = new SimCluster({ seed: 2, nodes: 5 });
  await world.start();
  const within = new DiskLossBudget({ isBeyond: false });
  expect(within.mayDestroy(world, 1)).toBe(true);
  within.recordLoss();
  expect(within.mayDestroy(world, 2)).toBe(false);
  const beyond = new DiskLossBudget({ isBeyond: true });
  beyond.recordLoss();
  expect(beyond.mayDestroy(world, 2)).toBe(true);
  beyond.damaged.add(1);
  expect(beyond.mayDestroy(world, 2)).toBe(true);
  world.destroy(2);
  expect(beyond.mayDestroy(world, 3)).toBe(false);
});

test("every fault kind takes effect within 12 attempts", async () => {
  const world = new SimCluster({ seed: 3, nodes: 8, diskMsMax: 5 });
  await world.start();
  const operator = new Operator(new DiskLossBudget({ isBeyond: true }));
  const descriptions = new Map<string, string>();
  world.network.recordsFrames = true;
  world.network.weather = lossyNetwork;
  for (const kind of allFaultKinds(operator)) {
    for (let attempt = 0; attempt < 12 && !descriptions.has(kind.name); attempt++) {
      for (const id of world.stopped) await operator.start(world, id);
      // Some faults need a node that is down and has restarted since the previous attempt.
      world.crash(world.ids[0] ?? 1);
      const what = await kind.strike(world, randomStream(attempt, kind.name));
      if (what !== "") descriptions.set(kind.name, what);
      await world.run(200);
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
  // "remove" needs a lost node, and "join" needs the room that the removal frees.
  const first = ["lose", "remove", "join"];
  const orderOf = (name: string): number => (first.includes(name) ? first.indexOf(name) : 9);
  return [...byName.values()].sort((a, b) => orderOf(a.name) - orderOf(b.name));
}
