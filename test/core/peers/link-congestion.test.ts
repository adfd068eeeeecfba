import { expect, test } from "vitest";
import { LinkCongestion, sampleMs } from "../../../src/core/peers/link-congestion.ts";
import { Peer } from "../../../src/core/peers/peer.ts";
import { SendDelay } from "../../../src/core/peers/send-delay.ts";
import { setFields } from "../harness/node-context.ts";

/** Node 1 probes nodes 2 to 5 for 6 s. Nodes 2 and 3 are its neighbours, and only `confirming` reply. */
function probe(confirming: number[], { isServing = true, beforeSample = (_peers) => {} } = {}) {
  const peers = new Map(
    [2, 3, 4, 5].map((id) => [id, setFields(new Peer(id, () => {}), { hasContact: true })]),
  );
  const send = (to, { clock }) => {
    if (confirming.includes(to)) peers.get(to).health.sendDelay.onConfirmed(clock + 1, clock);
  };
  const ring = () => ({ self: 1, dcOf: () => "dc" });
  const deps = { started: 0, effects: { send }, ring, isServing: () => isServing };
  const links = new LinkCongestion(deps, peers);
  for (let now = 0; now <= 6 * sampleMs; now += sampleMs) {
    for (const peer of peers.values()) peer.traffic.awaitedAt = now;
    beforeSample(peers);
    links.sample(now, [peers.get(2), peers.get(3)]);
  }
  const blamed = [...peers.values()].filter((peer) => links.isCongested(peer)).map(({ id }) => id);
  return { blamed, isOwnLinkSlow: links.isOwnLinkSlow };
}

test("a node with a free link blames the peers to which its requests queue", () => {
  expect(probe([2])).toEqual({ blamed: [3, 4, 5], isOwnLinkSlow: false });
});

test("a node that serves no client probes its neighbours once another link has a queue", () => {
  expect(probe([2, 3], { isServing: false })).toEqual({ blamed: [4, 5], isOwnLinkSlow: false });
});

test("a node whose only short link is unmeasured blames no peer", () => {
  const beforeSample = (peers) => {
    peers.get(2).health.sendDelay = new SendDelay();
  };
  expect(probe([], { beforeSample }).blamed).toEqual([]);
});
