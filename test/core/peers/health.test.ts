/** Tests node 1's verdicts while node 2 restarts. Node 3 is the second observer. */
import { expect, test } from "vitest";
import type { HealthReport } from "../../../src/model/base/health.ts";
import { Ring } from "../../../src/model/ring/ring.ts";
import { ringOf } from "../../server/network-fixture.ts";
import { startPeers } from "./peers-fixture.ts";

function stopPeer(
  how: "shutdown" | "crash" | "shutdown of a slow node",
  state = ringOf(["a:1", "b:1", "c:1"]),
) {
  const ring = new Ring(state, 1);
  let [sequence, time] = [0, 0];
  const { peers, setTime } = startPeers({ ring: () => ring });
  const { health } = peers;
  const healthy = health.reportFor(2)!;
  const ping = (now: number, from: number, fields: Partial<HealthReport> = {}): void => {
    time = now;
    setTime(now);
    const report = { ...healthy, ...fields, sequence: ++sequence };
    peers.onMessage(now, from, { kind: "ping", sequence: 0, health: report });
    health.update();
  };
  const setLink = (isUp: boolean): void => {
    peers.onLinkChanged(time, 2, isUp);
    if (isUp) peers.onMessage(time, 2, { kind: "pong", sequence: 0 });
    health.update();
  };
  ping(0, 2, how === "shutdown of a slow node" ? { cause: "slow-disk" } : {});
  if (how !== "crash") peers.onMessage(0, 2, { kind: "probe", started: 1, isDraining: true });
  setLink(false);
  ping(0, 3, { missing: [2] });
  return { health, ping, setLink };
}

test.each([
  ["shutdown", undefined],
  ["crash", "recovering"],
  ["shutdown of a slow node", "recovering"],
] as const)("the verdict after a %s, if the peer connects first", (how, cause) => {
  const { health, ping, setLink } = stopPeer(how);
  ping(5_000, 2, { started: 2 });
  ping(5_000, 3, { missing: [2] });
  setLink(true);
  expect(health.causeOf(2)).toBe(cause);
});

test("an outage after a graceful restart starts a hold-down", () => {
  const { health, ping, setLink } = stopPeer("shutdown");
  setLink(true);
  ping(5_000, 2, { started: 2 });
  setLink(false);
  setLink(true);
  expect(health.causeOf(2)).toBe("recovering");
});

test.each([
  ["a pause that one peer noticed", 5_000, 1, "recovering"],
  ["a pause that its peers shared", 5_000, 0, undefined],
  ["one peer's loss of contact without a pause", 100, 1, undefined],
])("a node's own verdict after %s", (_, now, contactLosses, cause) => {
  const { health, ping, setLink } = stopPeer("shutdown");
  health.tick(0, 0);
  setLink(true);
  ping(now, 2, { started: 2, contactLosses });
  expect(health.causeOf(1)).toBe(cause);
  health.setTime(now + 10_000);
  health.tick(now + 10_000, 0);
  health.update();
  expect(health.causeOf(1)).toBeUndefined();
});

test("a node is partly connected only 2 s after another has reached a restarted peer", () => {
  const { health, ping } = stopPeer("shutdown");
  const reached = [{ node: 2, cause: undefined }];
  ping(5_000, 3, { reached });
  expect(health.causeOf(1)).toBeUndefined();
  ping(7_000, 3, { reached });
  expect(health.causeOf(1)).toBe("partly-connected");
});

test.each([
  [undefined, 4],
  ["recovering", 4],
  ["slow-node", 3],
] as const)("if node 3 is leaving and node 4 reports %s, node %i relays", (cause, relay) => {
  const state = ringOf(["a:1", "b:1", "c:1", "d:1"]);
  const members = state.members.with(2, { ...state.members[2], state: "leaving" });
  const { health, ping } = stopPeer("shutdown", { ...state, members });
  const reached = [{ node: 2, cause: undefined }];
  ping(0, 4, { reached, cause });
  ping(0, 3, { reached });
  expect(health.relayFor(2)).toBe(relay);
});

test("a peer that restarts with an earlier time is heard after a delayed report of its previous process", () => {
  const ring = new Ring(ringOf(["a:1", "b:1", "c:1"]), 1);
  let gossipStarted = 20;
  const { peers } = startPeers({ ring: () => ring, startedOf: () => gossipStarted });
  const { health } = peers;
  const healthy = health.reportFor(2)!;
  const ping = (fields: Partial<HealthReport>): void => {
    peers.onMessage(0, 2, { kind: "ping", sequence: 0, health: { ...healthy, ...fields } });
    health.update();
  };
  ping({ started: 20, sequence: 1, cause: "slow-disk" });
  peers.onLinkChanged(0, 2, true);
  ping({ started: 20, sequence: 2, cause: "slow-disk" });
  gossipStarted = 10;
  ping({ started: 10, sequence: 1 });
  expect(health.causeOf(2)).toBeUndefined();
  ping({ started: 5, sequence: 9, cause: "slow-disk" });
  expect(health.causeOf(2)).toBeUndefined();
});

test("a node whose probes queue finds its link slow, although it keeps losing contact briefly", () => {
  const ring = new Ring(ringOf(["a:1", "b:1", "c:1"]), 1);
  const { peers, setTime } = startPeers({ ring: () => ring, isServing: () => true });
  const { health } = peers;
  const healthy = health.reportFor(2)!;
  const verdictsOnPeer = new Set<string | undefined>();
  for (let now = 0; now <= 6_000; now += 100) {
    setTime(now);
    // No report confirms a probe. Node 3 loses contact for 300 ms in every 2 s.
    for (const from of [2, 3]) {
      const isSilent = from === 3 && now % 2_000 >= 400 && now % 2_000 < 1_500;
      const report = { ...healthy, isSilent, sequence: 10 + now };
      peers.onMessage(now, from, { kind: "ping", sequence: 0, health: report });
    }
    health.tick(now, 0);
    health.update();
    verdictsOnPeer.add(health.causeOf(3));
  }
  expect(verdictsOnPeer).toContain("unresponsive");
  expect(health.causeOf(1)).toBe("slow-link");
});
