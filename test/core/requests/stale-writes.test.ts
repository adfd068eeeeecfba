/**
 * Tests writes that are older than a replica's tombstone GC watermark. The replica must report them
 * as stale, so that the sender does not count them as stored.
 */

import { expect, test } from "vitest";
import { keyOf } from "../../../src/core/base/key.ts";
import type { RejectedWrite } from "../../../src/core/events.ts";
import type { Message } from "../../../src/core/messages.ts";
import { ReplicaHandler } from "../../../src/core/requests/replica.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import { applyWrite, emptyContext, noVersions } from "../../../src/core/versions/versions.ts";
import { stubContext } from "../harness/node-context.ts";
import { memberOf } from "../harness/replica-cluster.ts";

const key = keyOf("", Uint8Array.of(1));
const operation = { at: 1, nonce: 1, retried: false };
const change = { operation, time: 1, expiresAt: 0, value: Uint8Array.of(2) };
const dot = { actor: "a".repeat(16), counter: 1 };
const { versions } = applyWrite(noVersions, emptyContext, dot, change);
const state = {
  clusterId: "5eed".repeat(8),
  generation: 1,
  epoch: 1,
  n: 2,
  members: [memberOf(1), memberOf(2)],
  moves: [],
  buckets: [],
  staged: [],
  owners: Array.from({ length: 4 }, () => [1, 2]),
};

/** Sends a write to node 1, whose store reports `rejected`, and returns the replies. */
function repliesToWrite(rejected: readonly RejectedWrite[]): readonly Message[] {
  const sent: Message[] = [];
  const ring = new Ring(state, 1);
  const replica = new ReplicaHandler({
    ...stubContext(),
    self: 1,
    effects: {
      send: (_to, message) => sent.push(message),
      store: (_work, then) => then({ kind: "replicated", rejected }, 0),
      notice: () => {},
    },
    ring: () => ring,
    replicaState: { of: () => "current" },
    tombstoneGc: { isWatermarkCurrent: () => true },
  });
  replica.receive(0, 2, {
    kind: "write",
    request: 5,
    key,
    versions,
    round: 0,
    hintFor: [],
    relay: [],
    repair: false,
    deadlineMs: 1_000,
  });
  return sent;
}

test("a write with a stale entry is answered with stale-round", () => {
  expect(repliesToWrite([])).toMatchObject([{ kind: "write-reply", outcome: "stored" }]);
  expect(repliesToWrite([{ index: 0, reason: { kind: "stale-round" } }])).toMatchObject([
    { kind: "write-reply", outcome: "stale-round" },
  ]);
});
