import { expect, test } from "vitest";
import { Group } from "../../../src/core/transactions/group.ts";
import { GroupEvaluation } from "../../../src/core/transactions/group-evaluation.ts";
import { Transaction } from "../../../src/core/transactions/transaction.ts";
import { EventLoopMonitor } from "../../../src/model/base/event-loop.ts";
import { keyOf, toMapKey } from "../../../src/model/base/key.ts";
import { formatKeyVersion } from "../../../src/model/versions/ballots.ts";

test.each([
  [false, "unlock"],
  [true, "decide"],
])("a slow lock predicts a late commit unless the ring changed (%s)", (hasRingChanged, next) => {
  const keys = ["a", "b"].map((name) => keyOf("bank", Buffer.from(name)));
  const sent = [];
  let ring = { state: { buckets: [{ name: "bank", consistency: { home: "east" } }] } };
  const written = new Map([[toMapKey(keys[0]), { values: [], expiresAt: 0 }]]);
  let now = 0;
  const deps = {
    ring: () => ring,
    now: () => now,
    wallTime: () => now,
    loop: new EventLoopMonitor(),
    random: { below: () => 1 },
    send: (_key, step, _timeoutMs, done) => sent.push({ step, done }),
    evaluate: (_command, _input, done) => done({ result: {}, written }),
    onContention: () => {},
    forward: () => false,
  };
  const scheduler = { releaseBeforeCommit: () => {}, setStalled: () => {}, onEnd: () => {} };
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

test("members that a group leaves for their large values join only groups that can evaluate them", () => {
  const [large, small] = ["large", "small"].map((name) => keyOf("bank", Buffer.from(name)));
  const lockedKey = (bytes) => ({
    state: { values: [new Uint8Array(bytes)], expiresAt: 0 },
    lockedAt: 0,
    writtenAt: 0,
    nextVersion: formatKeyVersion({ actor: "0000000100000001", counter: 1_000 }),
  });
  const locked = new Map([
    [toMapKey(large), lockedKey(1 << 20)],
    [toMapKey(small), lockedKey(10)],
  ]);
  const members = [...Array(10).fill(large), small].map((key, i) => {
    const command = { key, operations: [{ key }], deadlineMs: 5_000 };
    return Object.assign(new Transaction(0, i, command, () => {}), { groupSizeMax: 256 });
  });
  const excluded = [];
  const deps = {
    now: () => 0,
    lockingMs: 0,
    evaluate: (_command, { keys }, done) => {
      const results = [...keys.values()].map(({ state }) => ({ value: state.values[0] }));
      done({ result: { kind: "atomic", results }, written: new Map() });
    },
    checkTimeToCommit: () => undefined,
    exclude: ({ groupSizeMax }) => excluded.push(groupSizeMax),
  };
  new GroupEvaluation(deps, locked, members).run(() => {});
  expect(excluded).toEqual([8, 8, 256]);
});
