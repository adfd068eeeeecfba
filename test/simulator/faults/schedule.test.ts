/** Fault kinds have independent schedules and random streams. */
import { expect, test } from "vitest";
import { SimCluster } from "../harness/cluster.ts";
import { DiskLossBudget } from "../harness/disk-loss-budget.ts";
import { createCatalog } from "./catalog.ts";
import type { CatalogDeps } from "./deps.ts";
import { type randomStream, runWithFaults, scheduleFaults } from "./schedule.ts";

test("removing one fault kind does not change the schedule of the others", () => {
  const kinds = Object.values(createCatalog({} as CatalogDeps)).flat();
  const scheduleOf = (chosen: typeof kinds) =>
    scheduleFaults({ seed: 1, ms: 60_000, kinds: chosen }).map(({ name, at }) => `${at} ${name}`);
  for (const { name } of kinds) {
    const rest = scheduleOf(kinds).filter((fault) => fault.replace(/^\d+ | \d+$/g, "") !== name);
    expect(scheduleOf(kinds.filter((kind) => kind.name !== name)), name).toEqual(rest);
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
