import { expect, test, vi } from "vitest";
import { keyOf } from "../../../src/core/base/key.ts";
import { PendingOwnerRequest } from "../../../src/core/owner/owner-request.ts";
import { stubContext, stubPeers } from "../harness/node-context.ts";
import { quorumRingOf } from "../quorum/quorum-cluster.ts";

test.each([
  { caller: "first", waitedMs: 100, answers: [], forwards: 1 },
  { caller: "waiting", waitedMs: 2_000, answers: [], forwards: 1 },
  { caller: "first", waitedMs: 2_000, answers: [{ retry: "repeat", applied: "no" }], forwards: 0 },
])(
  "a deposed leader forwards $forwards writes of a $caller caller that waited for $waitedMs ms",
  ({ caller, waitedMs, answers, forwards }) => {
    const ring = quorumRingOf({}, 1);
    const [send, answer] = [vi.fn(), vi.fn()];
    const deps = {
      ...stubContext(),
      self: 1,
      ring: () => ring,
      peers: { ...stubPeers(), order: () => [leader] },
      forwarder: { start: send },
      table: { onAnswered() {}, remove() {} },
    };
    let leader = 1;
    const route = {
      home: ring.state.members[0].dc,
      isOrigin: true,
      queues: { submit() {} },
    };
    const command = {
      kind: "update",
      key: keyOf("accounts", Buffer.from("k")),
      update: { kind: "delete" },
      sent: { at: 1_000, arrivedAt: 1_000, deadlineAt: 6_000, caller, isAwaited: false },
      deadlineMs: 5_000,
    };
    const request = new PendingOwnerRequest(deps, 1, command, route, answer);
    request.start(1_000);
    leader = 2;
    expect(request.handOver(1_000 + waitedMs, false)).toBe(true);
    expect(answer.mock.calls.flat()).toMatchObject(answers);
    expect(send).toHaveBeenCalledTimes(forwards);
  },
);
