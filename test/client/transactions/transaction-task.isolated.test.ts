/** The timeouts of transactions that wait for locks, in fake time. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { viewCodec } from "../../../native-free-engine/base/value-encoding.ts";
import { KeyPrefix } from "../../../src/client/convert/key-prefix.ts";
import { CallQueue } from "../../../src/client/queue/call-queue.ts";
import { queueOperations, runAtomic } from "../../../src/client/transactions/atomic.ts";
import { keysHeldFailure } from "../../../src/core/transactions/transaction.ts";
import { checkValueBytes } from "../../../src/model/updates/atomic.ts";
import { SimCluster } from "../../simulator/harness/cluster.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";
import { longOnly } from "../../support/test-size.ts";
import { advanceTime, createDispatcher } from "../dispatch/fake-connections.ts";

const { ring } = new SimCluster({ seed: 1, nodes: 3 });
let close = () => {};

beforeEach(() => useFakeTimers("setInterval", "clearInterval", "setImmediate", "performance"));
afterEach(() => close());

/** The node commits a request every 100 ms. The key "locked" is held for `lockedMs`. */
function start(lockedMs: number, lateMs = -250, failureOf = keysHeldFailure) {
  const { calls, connections } = createDispatcher(1);
  const [connection] = connections;
  const deps = { calls, queue: new CallQueue(calls), ring: () => ring, clears: [] };
  const unlockAt = performance.now() + lockedMs;
  const pending = new Map<number, number>();
  let receivedCount = 0;
  setInterval(() => {
    const now = performance.now();
    connection.markResponsive();
    while (receivedCount < connection.sent.length) pending.set(receivedCount++, now);
    for (const [at, arrivedAt] of pending) {
      const { command } = connection.sent[at];
      const isLocked =
        now < unlockAt && Buffer.from(command.operations[0].key.bytes).includes("locked");
      if (isLocked && now < arrivedAt + command.deadlineMs + lateMs) continue;
      const results = command.operations.map(() => ({}));
      const failures = command.partSizes?.map(() => undefined);
      pending.delete(at);
      connection.answer(
        isLocked ? failureOf({ command }) : { kind: "atomic", results, failures },
        at,
      );
      break;
    }
  }, 100);
  close = () => {
    deps.queue.close();
    calls.close();
  };
  const outcomes: Record<string, number> = {};
  const send = async (keys: string[], options = {}) => {
    const operations = keys.map((key) => ({ type: "increment", key }));
    const outcome = await runAtomic(
      {
        runOperations: queueOperations.bind(undefined, deps),
        deps,
        bucket: "b",
        prefix: KeyPrefix.none,
      },
      operations,
      options,
      viewCodec,
    ).then(
      () => "ok",
      ({ code, applied }) => `${code} ${applied}`,
    );
    outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
  };
  return { send, outcomes };
}

test.each([
  ["a transaction waits again", 1, 7_000, {}, { ok: 301 }],
  ...longOnly(["a batch waits again", 3, 7_000, {}, { ok: 303 }]),
  ["a given timeout is a deadline", 1, 7_000, { timeoutMs: 5_000 }, { ok: 300, "CONFLICT no": 1 }],
  ["the third timeout is the last", 1, 25_000, {}, { ok: 300, "CONFLICT no": 1 }],
])("after a lock timeout in a burst, %s", async (_name, count, lockedMs, options, expected) => {
  const { send, outcomes } = start(lockedMs);
  for (let i = 0; i < count; i++) void send(["locked"], options);
  await advanceTime(10);
  for (let i = 0; i < 300; i++) void send([`a${i}`, `b${i}`, `c${i}`, `d${i}`]);
  await advanceTime(32_000);
  expect(outcomes).toEqual(expected);
});

test("a key that stays locked fails all its batches in one timeout, while other keys commit", async () => {
  const { send, outcomes } = start(Infinity);
  for (let i = 0; i < 300; i++) void send(["locked", `${i}`]);
  for (let i = 0; i < 11; i++) {
    void send(["other"]);
    await advanceTime(500);
  }
  expect(outcomes).toEqual({ ok: 11, "CONFLICT no": 99, "OVERLOADED no": 201 });
});

test.each([
  [600, "CONFLICT no"],
  [2_000, "WRITE_TIMEOUT maybe"],
])("a responsive node's refusal that is %i ms late gives %s", async (lateMs, outcome) => {
  const { send, outcomes } = start(Infinity, lateMs);
  void send(["locked"]);
  await advanceTime(6_400);
  expect(outcomes).toEqual({ [outcome]: 1 });
});

test("a batch that is too large does not report its size to parts without time for a retry", async () => {
  const { send, outcomes } = start(Infinity, -250, () => checkValueBytes("returned", 9 << 20));
  for (let i = 0; i < 3; i++) void send(["locked"]);
  await advanceTime(6_400);
  expect(outcomes).toEqual({ "OVERLOADED no": 3 });
});
