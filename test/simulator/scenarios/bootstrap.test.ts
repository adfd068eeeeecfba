/**
 * Simulates the bootstrap decision with random start orders, aliases, lost and stale polls, crashes
 * and wipes. Each node is a generator that yields wherever the real node waits for I/O.
 */
import { expect, test } from "vitest";
import {
  bootstrapKey,
  decideBootstrap,
  type SeedState,
  type WaitingNode,
} from "../../../src/server/membership/bootstrap-decision.ts";
import { pick, randomFrom, seed } from "../../support/random.ts";
import { sized } from "../../support/test-size.ts";

interface Host {
  state: WaitingNode;
  seeds: Host[];
  /** The ID of the cluster in the data directory. */
  cluster?: number | undefined;
  process?: Generator<void> | undefined;
}

function emptyNode(address: string, attempt: number, bootstrapExpect: number): WaitingNode {
  const candidate = { address, dc: "dc1", rack: "rack1", weight: 1 };
  const key = bootstrapKey(address, String(attempt));
  return { key, candidate, bootstrapExpect, n: 3, partitions: 16, proposal: [] };
}

function poll(host: Host, isLost: boolean): SeedState {
  const seed = host.state.candidate.address;
  if (isLost || host.process === undefined) return { seed, kind: "unknown", error: "down" };
  return host.cluster === undefined
    ? { seed, kind: "waiting", node: host.state }
    : { seed, kind: "member" };
}

function* runNode(host: Host, random: () => number): Generator<void> {
  while (host.cluster === undefined) {
    const states: SeedState[] = [];
    for (const other of host.seeds) {
      states.push(poll(other, random() < 0.02));
      yield;
    }
    const decision = decideBootstrap(host.state, states);
    host.state = { ...host.state, proposal: decision.kind === "wait" ? decision.proposal : [] };
    if (decision.kind === "wait") continue;
    if (decision.kind === "create") expect(decision.nodes).toHaveLength(host.state.bootstrapExpect);
    yield;
    const member = host.seeds.find((other) => poll(other, false).kind === "member");
    const cluster = decision.kind === "create" ? random() : member?.cluster;
    yield;
    host.cluster = cluster;
  }
}

function simulate(runSeed: number): void {
  const random = randomFrom(runSeed);
  const size = 2 + pick(random, 4);
  const hosts = Array.from(
    { length: size + 1 },
    (): Host => ({ state: emptyNode(`${random()}:7400`, 0, size), seeds: [] }),
  );
  // The last host is in no seed list. Lists differ in order, and may repeat a host or omit their own.
  const listed = hosts.slice(0, size);
  for (const host of hosts) {
    const entries = [
      ...listed.filter((one) => one !== host),
      ...listed.filter(() => random() < 0.3),
    ];
    for (const entry of entries) host.seeds.splice(pick(random, host.seeds.length + 1), 0, entry);
  }
  const advance = (host: Host): void => {
    host.process ??= runNode(host, random);
    host.process.next();
  };
  const clusterCount = () => new Set(listed.flatMap(({ cluster }) => cluster ?? [])).size;
  for (let step = 1; step <= 500; step++) {
    const host = hosts[pick(random, hosts.length)]!;
    const fault = random();
    if (fault < 0.1) {
      host.process = undefined;
      host.state = { ...host.state, proposal: [] };
    } else for (let burst = pick(random, 8); burst > 0; burst--) advance(host);
    if (fault < 0.05) {
      host.cluster = undefined;
      host.state = emptyNode(host.state.candidate.address, step, size);
    }
    if (clusterCount() > 1) expect.fail(`two clusters at step ${step} with SEED=${runSeed}`);
  }
  for (let step = 0; step < 1_000; step++) hosts.forEach(advance);
  expect(clusterCount(), `SEED=${runSeed}`).toBe(1);
  expect(
    hosts.map(({ cluster }) => cluster),
    `SEED=${runSeed}`,
  ).not.toContain(undefined);
}

test("listed nodes never hold two clusters, and all nodes join once faults stop", () => {
  for (let i = 0; i < sized({ short: 10, long: 1_000 }); i++) simulate(seed + i);
});

const [a, b, c] = [emptyNode("a:1", 0, 3), emptyNode("b:1", 0, 3), emptyNode("c:1", 0, 3)];

test.each([
  ["found 2 of 3 expected nodes", [a, b, b]],
  ["n is 3 here but 5 on c:1", [b, { ...c, n: 5 }]],
  ["bootstrapExpect is 3 here but 2 on c:1", [b, { ...c, bootstrapExpect: 2 }]],
  ["nodes share an address", [b, emptyNode("b:1", 1, 3)]],
  ["c:1 must also find", [{ ...b, proposal: [a.key, b.key, c.key] }, c]],
])("a node waits and reports: %s", (why, nodes) => {
  const states = nodes.map((node): SeedState => ({ seed: "seed:1", kind: "waiting", node }));
  expect(decideBootstrap(a, states)).toMatchObject({
    kind: "wait",
    why: expect.stringContaining(why),
  });
});
