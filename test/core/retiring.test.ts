/** Tests that a leaving node stops accepting hints once it has no replicas. */

import { expect, test } from "vitest";
import { keyOf } from "../../src/core/base/key.ts";
import type { Message } from "../../src/core/messages.ts";
import { ReplicaHandler } from "../../src/core/requests/replica.ts";
import { Ring } from "../../src/core/ring/ring.ts";
import type { Member, Move } from "../../src/core/ring/ring-state.ts";
import { noVersions } from "../../src/core/versions/versions.ts";
import { stubContext } from "./harness/node-context.ts";
import { memberOf } from "./harness/replica-cluster.ts";

/**
 * Asks node 3 to store a hint for node 2 and returns its replies. `state` is node 3's membership
 * state.
 */
function repliesToHint(state: Member["state"], moves: readonly Move[]): readonly Message[] {
  const sent: Message[] = [];
  // As in a real node, store operations complete after the message has been handled.
  const completions: (() => void)[] = [];
  const ring = new Ring(
    {
      clusterId: "5eed".repeat(8),
      generation: 1,
      epoch: 1,
      n: 2,
      moves,
      members: [memberOf(1), memberOf(2), { ...memberOf(3), state }],
      owners: [[1, 2]],
      buckets: [],
      staged: [],
    },
    3,
  );
  const replica = new ReplicaHandler({
    ...stubContext(),
    self: 3,
    effects: {
      send: (_to, message) => sent.push(message),
      store: ({ kind }, then) =>
        completions.push(() =>
          then(
            kind === "replicate" ? { kind: "replicated", rejected: [] } : { kind: "durable" },
            0,
          ),
        ),
      notice: () => {},
    },
    ring: () => ring,
    replicaState: { of: () => "current" },
    tombstoneGc: { isWatermarkCurrent: () => true },
  });
  const key = keyOf("", Uint8Array.of(1));
  replica.receive(0, 1, {
    kind: "write",
    request: 5,
    key,
    versions: noVersions,
    round: 0,
    hintFor: [2],
    relay: [],
    repair: false,
    deadlineMs: 1_000,
  });
  for (const complete of completions) complete();
  return sent;
}

test("a hint is refused by a node that left or is leaving with no replicas", () => {
  expect(repliesToHint("leaving", [])).toMatchObject([{ outcome: "not-owner" }]);
  expect(repliesToHint("left", [])).toMatchObject([{ outcome: "not-owner" }]);
});

test("a hint is stored by a member, and by a leaving node that still has replicas", () => {
  expect(repliesToHint("member", [])).toMatchObject([{ outcome: "stored" }]);
  expect(repliesToHint("leaving", [{ partition: 0, to: [1, 3] }])).toMatchObject([
    { outcome: "stored" },
  ]);
});
