import { expect, test } from "vitest";
import { EventLoopMonitor } from "../../../src/core/base/event-loop.ts";
import { keyOf } from "../../../src/core/base/key.ts";
import { Group } from "../../../src/core/transactions/group.ts";
import { Transaction } from "../../../src/core/transactions/transaction.ts";

test.each([
  [false, "unlock"],
  [true, "decide"],
])("a slow lock predicts a late commit unless the ring changed (%s)", (hasRingChanged, next) => {
  const keys = ["a", "b"].map((name) => keyOf("bank", Buffer.from(name)));
  const sent = [];
  let ring = { state: { buckets: [{ name: "bank", consistency: { home: "east" } }] } };
  let now = 0;
  const deps = {
    ring: () => ring,
    now: () => now,
    wallTime: () => now,
    loop: new EventLoopMonitor(),
    random: { below: () => 1 },
    send: (_key, step, _timeoutMs, done) => sent.push({ step, done }),
    evaluate: (_command, _input, done) => done({ result: {}, written: new Map() }),
    onContention: () => {},
    forward: () => false,
  };
  const scheduler = { release: () => {}, setStalled: () => {}, onEnd: () => {} };
  const command = { key: keys[0], operations: keys.map((key) => ({ key })), deadlineMs: 5_000 };
  const grantLock = (at, hasWaited) => {
    now = at;
    const locked = { state: { values: [], expiresAt: 0 }, lockedAt: at, writtenAt: 0, hasWaited };
    sent.at(-1).done({ kind: "step", locked });
  };
  new Group(deps, scheduler, [new Transaction(now, 1, command, () => {})]).start();
  grantLock(2_000, true);
  if (hasRingChanged) ring = { ...ring };
  grantLock(3_700, false);
  expect(sent.at(-1).step.kind).toBe(next);
});
