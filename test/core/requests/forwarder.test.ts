/** Tests when node 1 gives up on a command for node 2, and what it then reports. */
import { expect, test } from "vitest";
import { Forwarder } from "../../../src/core/requests/forwarder.ts";
import { stubContext, stubEffects, stubPeers } from "../harness/node-context.ts";

const get = { kind: "get", deadlineMs: 5_000 };
const update = { kind: "update", update: { kind: "delete" }, deadlineMs: 5_000 };
const toOwner = (isRepeatable: boolean, sendBy = 5_000) => ({ toOwner: { isRepeatable, sendBy } });

function start(spec: object, { hasReplied = true } = {}) {
  const node = { fields: {}, silentMs: 0, started: 7, onProbeReply: (_now) => {} };
  const [sent, outcomes] = [[], []];
  const forwarder = new Forwarder({
    ...stubContext(),
    peers: stubPeers((id) => (id === 2 ? node.fields : undefined)),
    effects: stubEffects(sent),
    startedOf: () => node.started,
    probes: {
      startedOf: (now) => (hasReplied || now > 0 ? 7 : undefined),
      probe: (_now, _to, onReply) => Object.assign(node, { onProbeReply: onReply }),
      watch: () => node.silentMs,
      recordReply() {},
    },
    nextRequestId: () => 9,
  } as never);
  const onOutcome = (_now, outcome) => outcomes.push(outcome);
  const defaults = { to: 2, command: update, deadlineAt: 5_000, onOutcome };
  const forward = forwarder.start(0, { ...defaults, ...spec } as never);
  return { forwarder, forward, node, sent, outcomes };
}

const unresponsive = { fields: { hasContact: false }, silentMs: 800 };

test.each([
  ["is healthy", toOwner(true), {}, []],
  ["is down", {}, { fields: { isUp: false } }, ["lost"]],
  ["has restarted", {}, { started: 8 }, ["lost"]],
  ["has an outdated heartbeat", toOwner(false), { started: 6 }, []],
  ["is unresponsive, and any node can serve it", {}, unresponsive, []],
  ["is unresponsive, and it can be repeated", toOwner(true), unresponsive, ["lost"]],
  ["is unresponsive, and it cannot be repeated", toOwner(false), unresponsive, []],
  ["is silent for 1.6 s", toOwner(false), { ...unresponsive, silentMs: 1_600 }, ["lost"]],
])("the outcome of a command whose node %s", (_, spec, change, expected) => {
  const { forwarder, node, outcomes } = start(spec);
  Object.assign(node, change);
  for (const now of [100, 200]) forwarder.tick(now);
  expect(outcomes).toEqual(expected);
});

test.each([
  ["is unresponsive", unresponsive, 100],
  ["is stopping", { fields: { draining: 7 } }, 100],
  ["replies too late", {}, 1_001],
])("a command is never sent to an idle owner that %s", (_, change, now) => {
  const { forwarder, node, sent, outcomes } = start(toOwner(false, 1_000), { hasReplied: false });
  Object.assign(node, change);
  forwarder.tick(now);
  node.onProbeReply(now);
  expect([sent, outcomes]).toEqual([[], ["not-sent"]]);
});

test("an idle owner gets the command after its probe reply, with an earlier deadline", () => {
  const { forwarder, node, sent, outcomes } = start(toOwner(false), { hasReplied: false });
  expect(sent).toEqual([]);
  node.onProbeReply(100);
  expect(sent).toMatchObject([{ request: 9, receiver: 7, command: { deadlineMs: 4_850 } }]);
  for (const from of [3, 2, 2])
    forwarder.onReply(200, from, { request: 9, result: { from } as never });
  expect(outcomes).toEqual([{ from: 2 }]);
});

test.each([
  [get, ["lost"]],
  [update, []],
  [{ ...update, writeId: {} }, []],
])("a closed connection loses a read, but a write waits for its reply", (command, expected) => {
  const { forwarder, outcomes } = start({ command });
  forwarder.onLinkChanged(100, 2, false);
  expect(outcomes).toEqual(expected);
});

test.each([
  [update, []],
  [{ ...update, writeId: {} }, ["lost"]],
])("a new connection loses a write only if its sender can resolve it", (command, expected) => {
  const { forwarder, outcomes } = start({ command });
  forwarder.onLinkChanged(100, 2, true);
  expect(outcomes).toEqual(expected);
});

test("a cancelled command is not sent, and has no outcome", () => {
  const { forwarder, forward, node, sent, outcomes } = start(toOwner(true), { hasReplied: false });
  forwarder.cancel(forward);
  node.onProbeReply(100);
  forwarder.tick(6_000);
  expect([sent, outcomes]).toEqual([[], []]);
});
