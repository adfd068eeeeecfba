import { expect, test } from "vitest";
import { CatchUp } from "../../../src/core/rebalance/catch-up.ts";
import { stubPeers } from "../harness/node-context.ts";

function waitForNode3(cause: string | undefined): CatchUp {
  const members = [1, 2, 3].map((id) => ({ id }));
  const catchUp = new CatchUp({
    ring: () => ({ self: 1, state: { members }, isMember: () => true }),
    peers: stubPeers((node) => (node === 3 ? { cause } : undefined)),
  } as never);
  catchUp.start(0);
  catchUp.hintsDelivered(2);
  return catchUp;
}

test.each([
  [undefined, false],
  ["recovering", false],
  ["slow-node", true],
  ["slow-link", true],
  ["stalled-disk", true],
])(
  "a restarted node lacks the hints of a peer that is %s: done after 5 s is %s",
  (cause, isDone) => {
    const catchUp = waitForNode3(cause);
    expect([catchUp.tryFinish(4_999), catchUp.tryFinish(5_000)]).toEqual([false, isDone]);
  },
);

test("a restarted node waits for a congested peer while its hints keep arriving", () => {
  const catchUp = waitForNode3("slow-link");
  catchUp.batchArrived(4_500, 3);
  expect([catchUp.tryFinish(8_500), catchUp.tryFinish(8_501)]).toEqual([false, true]);
});
