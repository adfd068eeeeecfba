/** The result of a call that ran on the executor waits for its commit, within the call's limits. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { type OpenOptions, open } from "../../src/index.ts";
import { type Failed, failed } from "../../src/model/base/failure.ts";
import { InProcessCalls } from "../../src/server/in-process-calls.ts";

/** Opens a database whose client learns of the end of a commit only when the test calls `end`. */
async function withStalledCommit(options: OpenOptions = {}) {
  const db = await open(":memory:", options);
  const ended = Promise.withResolvers<Failed | undefined>();
  const commit = { onEnd: (callback) => void ended.promise.then(callback) };
  const spies = (["read", "update", "runOperations"] as const).map((name) => {
    const original = InProcessCalls.prototype[name];
    return vi.spyOn(InProcessCalls.prototype, name).mockImplementation(function (...args) {
      const outcome = original.apply(this, args);
      return outcome?.commit ? { ...outcome, commit } : outcome;
    });
  });
  const end = (failure?: Failed): void => {
    for (const spy of spies) spy.mockRestore();
    ended.resolve(failure);
  };
  onTestFinished(() => {
    end();
    return db.close();
  });
  return { db, end };
}

const hasSettled = (call: Promise<unknown>) =>
  Promise.race([Promise.allSettled([call]).then(() => true), nextTurn(false)]);

test("no call reveals a write before its commit, and close waits for them", async () => {
  const { db, end } = await withStalledCommit();
  const calls = [
    db.set("k", 1),
    db.get("k"),
    db.atomic([{ type: "get", key: "k" }]),
    db.keys().toArray(),
    db.count(),
    db.set("k", 2, { ifAbsent: true }).catch(({ code }) => code),
    db.close(),
  ];
  for (const call of calls) expect(await hasSettled(call)).toBe(false);
  end();
  expect(await Promise.all(calls)).toMatchObject([
    { acks: 1 },
    { value: 1 },
    [{ value: 1 }],
    ["k"],
    1,
    "PRECONDITION_FAILED",
    undefined,
  ]);
});

test("a timeout or a signal ends the wait, and a write may then have applied", async () => {
  const { db } = await withStalledCommit();
  const controller = new AbortController();
  const [{ signal }, timeoutMs] = [controller, 10];
  const calls = [
    db.set("k", 1, { timeoutMs }),
    db.get("k", { timeoutMs }),
    db.set("k", 2, { signal }),
    db.get("k", { signal }),
  ];
  controller.abort();
  const outcomes = await Promise.allSettled(calls);
  expect(outcomes.map(({ reason }) => `${reason.code} ${reason.applied}`)).toEqual([
    "WRITE_TIMEOUT maybe",
    "READ_TIMEOUT no",
    "ABORTED maybe",
    "ABORTED no",
  ]);
  expect(outcomes[0].reason.message).toContain("the database in :memory: did not answer within 10");
});

test("a failed commit fails its writes, and its reads run again", async () => {
  const { db, end } = await withStalledCommit();
  const [written, read] = [db.set("k", 1), db.get("k")];
  const batch = db.setMany(["a", "b"].map((key) => [key, 1]));
  end(failed("DISK_FULL", "no space"));
  const error = { code: "DISK_FULL", applied: "no", message: expect.stringContaining("is full") };
  await Promise.all([written, batch].map((call) => expect(call).rejects.toMatchObject(error)));
  // The test has not undone the write.
  expect((await read).value).toBe(1);
});

test("results that wait count towards requestsMax", async () => {
  const { db, end } = await withStalledCommit({ requestsMax: 2 });
  const admitted = [db.set("a", 1), db.set("b", 1)];
  await expect(db.set("c", 1)).rejects.toMatchObject({ code: "OVERLOADED", applied: "no" });
  end();
  await Promise.all(admitted);
  expect(await db.keys().toArray()).toEqual(["a", "b"]);
});
