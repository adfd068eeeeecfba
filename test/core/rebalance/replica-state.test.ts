/** Replica state transitions after a start, a disk loss and an epoch change. */
import { describe, expect, test } from "vitest";
import type { ReplicaStatus } from "../../../src/core/messages.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";
import { keysIn, memberOf, numberedKey, ReplicaCluster } from "../../support/replica-cluster.ts";

const seed = Number(process.env["SEED"] ?? 1);

function statusesOf(town: ReplicaCluster, node: number): ReadonlySet<ReplicaStatus> {
  const { replicaState } = town.services(node);
  const held = town.state.owners.flatMap((owners, partition) =>
    owners.includes(node) || isPendingOwner(town.state, partition, node) ? [partition] : [],
  );
  return new Set(held.map((partition) => replicaState.of(partition)));
}

function isPendingOwner(state: RingState, partition: number, node: number): boolean {
  return state.moves.some((move) => move.partition === partition && move.to.includes(node));
}

function areCurrent(town: ReplicaCluster, ...nodes: readonly number[]): boolean {
  return nodes.every((node) => [...statusesOf(town, node)].join() === "current");
}

/** Returns the elapsed time in ms. */
function runUntilCurrent(town: ReplicaCluster, ...nodes: readonly number[]): number {
  const begun = town.now;
  town.run(70_000, () => areCurrent(town, ...nodes));
  const took = town.now - begun;
  // Wait for the delayed save of the replica state.
  town.run(600);
  return took;
}

function restart(
  town: ReplicaCluster,
  node: number,
  { isWiped }: { readonly isWiped: boolean },
): void {
  town.stop(node);
  town.run(1_000);
  if (isWiped) town.wipe(node);
  town.start(node);
}

describe("at the first start", () => {
  test("a single node is current immediately, also after a restart", () => {
    const town = new ReplicaCluster({ seed, nodes: 1 });
    town.start();
    town.run(50);
    expect([...statusesOf(town, 1)]).toEqual(["current"]);
    expect(town.services(1).replicaState.rebuildingCount()).toBe(0);
    restart(town, 1, { isWiped: false });
    town.run(50);
    expect([...statusesOf(town, 1)]).toEqual(["current"]);
  });

  test("an empty cluster becomes current within 2.5 seconds", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    expect(runUntilCurrent(town, 1, 2, 3)).toBeLessThan(2_500);
  });

  test("replicas are rebuilding until the saved state is loaded", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    expect([...statusesOf(town, 1)]).toEqual(["rebuilding"]);
    expect(town.services(1).replicaState.rebuildingCount()).toBeGreaterThan(0);
  });
});

describe("a restarted node", () => {
  test("is catching up until every live member has delivered its hints", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.stop(1);
    const keys = keysIn(0, 4, 100);
    for (const key of keys) {
      const entry = town.put(2, key, "x".repeat(3_000), [2]);
      town.store(2).storeHint(1, entry);
    }
    town.start(1);
    town.run(100);
    expect([...statusesOf(town, 1)]).toEqual(["catching-up"]);
    expect(town.services(1).replicaState.rebuildingCount()).toBe(0);
    expect(runUntilCurrent(town, 1)).toBeLessThan(6_000);
    for (const key of keys) expect(town.store(1).versionsOf(key).siblings).toHaveLength(1);
  });

  test("waits 5 seconds for a member that is down", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.stop(3);
    restart(town, 1, { isWiped: false });
    const took = runUntilCurrent(town, 1);
    expect(took).toBeGreaterThan(4_900);
    expect(took).toBeLessThan(5_200);
  });

  test("stops catching up after a minute if no peer replies", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    for (const id of [1, 2, 3]) town.stop(id);
    town.start(1);
    const took = runUntilCurrent(town, 1);
    expect(took).toBeGreaterThan(59_900);
    expect(took).toBeLessThan(60_200);
  });

  test("ignores no-hints messages for its previous incarnation", () => {
    const town = new ReplicaCluster({ seed, nodes: 2, n: 2 });
    town.start();
    runUntilCurrent(town, 1, 2);
    const since = town.now - 5_000;
    town.store(2).failing.add("count-hints");
    restart(town, 1, { isWiped: false });
    town.run(100);
    town.services(1).replicaState.onHintsDelivered(town.now, 2, since);
    expect([...statusesOf(town, 1)]).toEqual(["catching-up"]);
    town.store(2).failing.clear();
    expect(runUntilCurrent(town, 1)).toBeLessThan(1_000);
  });
});

describe("a node that lost its disk", () => {
  test("is rebuilding until it has synced with the other owners", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    const value = "x".repeat(3_000);
    for (let i = 0; i < 300; i++) town.put(2, numberedKey(i), value, [1, 2, 3]);
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    restart(town, 1, { isWiped: true });
    town.run(50);
    expect([...statusesOf(town, 1)]).toEqual(["rebuilding"]);
    expect(town.services(1).replicaState.rebuildingCount()).toBe(4);
    town.run(70_000, () => town.services(1).replicaState.rebuildingCount() === 0);
    expect(town.store(1).data.size).toBe(300);
  });

  test("receives each key about once across all owners", () => {
    for (const wiped of [1, 2, 3]) {
      const town = new ReplicaCluster({ seed, nodes: 3, partitions: 16 });
      for (let i = 0; i < 2_000; i++) town.put(2, numberedKey(i), "x".repeat(500), [1, 2, 3]);
      town.start();
      runUntilCurrent(town, 1, 2, 3);
      restart(town, wiped, { isWiped: true });
      town.sent.length = 0;
      runUntilCurrent(town, wiped);
      town.run(10_000);
      const carried = town.sent.map(({ message }) =>
        message.kind === "tree-push" ? message.entries.length : 0,
      );
      expect(carried.reduce((sum, each) => sum + each, 0)).toBeLessThan(2_500);
      expect(town.store(wiped).data.size).toBe(2_000);
    }
  });

  test("keeps rebuilding while an owner that may hold acknowledged writes is down", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.stop(2);
    // Nodes 1 and 3 acknowledge the write. Then node 1 is wiped and node 3 stops.
    const { key } = town.put(1, keysIn(0, 4, 1)[0]!, "acknowledged", [1, 3]);
    town.stop(3);
    town.start(2);
    restart(town, 1, { isWiped: true });
    town.run(100_000);
    expect([...statusesOf(town, 1)]).toEqual(["rebuilding"]);
    town.start(3);
    runUntilCurrent(town, 1);
    expect(areCurrent(town, 1)).toBe(true);
    expect(town.store(1).versionsOf(key).siblings).toHaveLength(1);
  });

  test("does not count rebuilding peers towards the required majority", () => {
    const town = new ReplicaCluster({ seed, nodes: 5, n: 5 });
    town.start();
    runUntilCurrent(town, 1, 2, 3, 4, 5);
    for (const id of town.ids) town.stop(id);
    const { key } = town.put(1, keysIn(0, 4, 1)[0]!, "acknowledged", [1, 2, 5]);
    for (const id of [1, 2]) town.wipe(id);
    town.start(1, 2, 3, 4);
    town.run(100_000);
    for (const id of [1, 2]) expect([...statusesOf(town, id)]).toEqual(["rebuilding"]);
    town.start(5);
    runUntilCurrent(town, 1, 2);
    for (const id of [1, 2]) expect(town.store(id).versionsOf(key).siblings).toHaveLength(1);
  });

  test("counts a peer towards the majority once that peer has rebuilt", () => {
    const town = new ReplicaCluster({ seed, nodes: 5, n: 5 });
    town.start();
    runUntilCurrent(town, 1, 2, 3, 4, 5);
    restart(town, 2, { isWiped: true });
    restart(town, 1, { isWiped: true });
    town.cuts.add("1>5");
    runUntilCurrent(town, 2);
    expect(areCurrent(town, 2)).toBe(true);
    town.stop(5);
    runUntilCurrent(town, 1);
    expect(areCurrent(town, 1)).toBe(true);
  });

  test("continues rebuilding after another restart", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    for (let i = 0; i < 300; i++) town.put(2, numberedKey(i), `value ${i}`, [1, 2, 3]);
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.stop(2);
    restart(town, 1, { isWiped: true });
    town.run(10_000);
    restart(town, 1, { isWiped: false });
    town.run(10_000);
    expect([...statusesOf(town, 1)]).toEqual(["rebuilding"]);
    town.start(2);
    runUntilCurrent(town, 1);
    expect(areCurrent(town, 1)).toBe(true);
  });

  test("rebuilds one partition when one was lost", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.services(1).replicaState.markLost(town.now, 2);
    expect(town.services(1).replicaState.of(2)).toBe("rebuilding");
    expect(town.services(1).replicaState.of(1)).toBe("current");
    runUntilCurrent(town, 1);
    expect(areCurrent(town, 1)).toBe(true);
  });

  test("does not rebuild a partition that it does not own", () => {
    const town = new ReplicaCluster({ seed, nodes: 4 });
    town.start();
    runUntilCurrent(town, 1, 2, 3, 4);
    const unowned = town.state.owners.findIndex((owners) => !owners.includes(1));
    town.services(1).replicaState.markLost(town.now, unowned);
    expect(town.services(1).replicaState.rebuildingCount()).toBe(0);
  });

  test("rebuilds a partition marked lost before the saved state was loaded", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.stop(1);
    town.start(1);
    town.services(1).replicaState.markLost(town.now, 2);
    town.run(30);
    expect(town.services(1).replicaState.of(2)).toBe("rebuilding");
    expect(town.services(1).replicaState.of(1)).not.toBe("rebuilding");
    runUntilCurrent(town, 1);
    expect(areCurrent(town, 1)).toBe(true);
  });

  test("rebuilds if the saved state is corrupt or has an unknown format", () => {
    for (const record of [new Uint8Array(0), new Uint8Array(9), new Uint8Array(9).fill(255)]) {
      const town = new ReplicaCluster({ seed, nodes: 3 });
      town.start();
      runUntilCurrent(town, 1, 2, 3);
      town.stop(1);
      town.store(1).meta.set("standing", record);
      town.start(1);
      town.run(30);
      expect([...statusesOf(town, 1)]).toEqual(["rebuilding"]);
      runUntilCurrent(town, 1);
      expect(areCurrent(town, 1)).toBe(true);
    }
  });
});

describe("a new owner", () => {
  /** Adds node 4, which replaces node 1 as an owner of every partition. */
  function join(town: ReplicaCluster): void {
    town.change((state) => ({
      members: [...state.members, memberOf(4)],
      moves: state.owners.map((owners, partition) => ({
        partition,
        to: owners.map((id) => (id === 1 ? 4 : id)),
      })),
    }));
  }

  test("is rebuilding until it has the current owners' data", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    for (let i = 0; i < 300; i++) town.put(2, numberedKey(i), `value ${i}`, [1, 2, 3]);
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    join(town);
    town.start(4);
    town.run(50);
    expect([...statusesOf(town, 4)]).toEqual(["rebuilding"]);
    expect(town.services(4).replicaState.rebuildingCount()).toBe(4);
    town.run(20_000, () => town.services(4).replicaState.rebuildingCount() === 0);
    expect(town.store(4).data.size).toBe(300);
    town.change((state) => ({ moves: [], owners: state.moves.map(({ to }) => to) }));
    expect(areCurrent(town, 2, 3, 4)).toBe(true);
    expect(town.services(1).replicaState.of(0)).not.toBe("current");
  });

  test("finishes rebuilding from a majority while one owner is down", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    for (let i = 0; i < 300; i++) town.put(2, numberedKey(i), `value ${i}`, [1, 2]);
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.stop(3);
    join(town);
    town.start(4);
    town.run(20_000, () => town.services(4).replicaState.rebuildingCount() === 0);
    expect(town.services(4).replicaState.rebuildingCount()).toBe(0);
    expect(town.store(4).data.size).toBe(300);
  });

  test("does not count exchanges from the first second of the epoch", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    const state = town.state;
    town.change(({ members }) => ({ members: [...members, memberOf(4)] }));
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.change(() => ({
      moves: state.owners.map((owners, partition) => ({ partition, to: [4, ...owners.slice(1)] })),
    }));
    const { replicaState } = town.services(4);
    for (const peer of [1, 2, 3]) replicaState.recordExchange(0, peer, town.now + 999);
    expect(replicaState.of(0)).toBe("rebuilding");
    for (const peer of [1, 2, 3]) replicaState.recordExchange(0, peer, town.now + 1_000);
    expect(replicaState.of(0)).not.toBe("rebuilding");
  });

  test("waits for an owner on an older epoch, which could omit it from writes", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    for (let i = 0; i < 100; i++) town.put(2, numberedKey(i), `value ${i}`, [1, 2, 3]);
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    town.epochs.set(3, town.state.epoch);
    join(town);
    town.start(4);
    town.run(20_000);
    expect(town.services(4).replicaState.rebuildingCount()).toBe(4);
    town.epochs.clear();
    town.run(2_000);
    expect(town.services(4).replicaState.rebuildingCount()).toBe(0);
  });

  test("rebuilds a partition that it loses and regains", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    const { owners } = town.state;
    town.change(() => ({ owners: owners.map(() => [2, 3]) }));
    town.change(() => ({ owners }));
    expect([...statusesOf(town, 1)]).toEqual(["rebuilding"]);
    expect(areCurrent(town, 2, 3)).toBe(true);
  });

  test("stays current after missing one epoch, but rebuilds after missing two", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    const { epoch } = town.state;
    town.change(() => ({ epoch: epoch + 2 }));
    expect(areCurrent(town, 1, 2, 3)).toBe(true);
    town.change(() => ({ epoch: epoch + 5 }));
    expect([...statusesOf(town, 1)]).toEqual(["rebuilding"]);
    runUntilCurrent(town, 1, 2, 3);
    expect(areCurrent(town, 1, 2, 3)).toBe(true);
  });

  test("rebuilds a partition that was moving away before a missed epoch", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    const { epoch } = town.state;
    town.change(({ members }) => ({
      members: [...members, memberOf(4)],
      moves: [{ partition: 0, to: [2, 3, 4] }],
    }));
    expect(areCurrent(town, 1, 2, 3)).toBe(true);
    // The move completed in the missed epoch. Then node 4 was removed and node 1 is an owner again.
    town.change(({ members }) => ({ members: members.slice(0, 3), moves: [], epoch: epoch + 3 }));
    expect(town.services(1).replicaState.of(0)).toBe("rebuilding");
    expect(town.services(1).replicaState.of(1)).toBe("current");
    expect(areCurrent(town, 2, 3)).toBe(true);
  });

  test("rebuilds partitions that it gained while it was down", () => {
    const town = new ReplicaCluster({ seed, nodes: 3 });
    town.start();
    runUntilCurrent(town, 1, 2, 3);
    const { owners } = town.state;
    town.change(() => ({ owners: owners.map(() => [2, 3]) }));
    runUntilCurrent(town, 2, 3);
    town.run(1_000);
    town.stop(1);
    town.change(() => ({ owners }));
    town.start(1);
    town.run(50);
    expect([...statusesOf(town, 1)]).toEqual(["rebuilding"]);
  });
});
