/** A coordinator that leads the primary requests the other locks while it writes the primary's. */
import { expect, test } from "vitest";
import { toMapKey } from "../../../src/core/base/key.ts";
import { lockHoldersOf } from "../checkers/lock-checker.ts";
import { keyNamed } from "./recorder.ts";
import { increment } from "./scenario.ts";
import { type Matcher, runTransactions } from "./transaction-scenario.ts";

/** Matches the messages with which node 1 replicates the key. */
function writesOf(name: string): Matcher {
  return (from, _to, message) =>
    from === 1 &&
    message.kind === "ballot-requests" &&
    message.requests.some(
      (one) => one.kind === "write" && toMapKey(one.key) === toMapKey(keyNamed(name)),
    );
}

test("the other keys are locked before a majority has the primary's lock, and the commit waits for it", () =>
  runTransactions(async (scenario) => {
    const { cluster, names } = scenario;
    const release = scenario.hold(writesOf(names[0]));
    let isAnswered = false;
    const reply = scenario.incrementAll(1).finally(() => (isAnswered = true));
    await cluster.run(200);
    expect(await lockHoldersOf(cluster, names[0])).toEqual([1]);
    for (const name of names.slice(1)) expect(await lockHoldersOf(cluster, name)).toHaveLength(3);
    expect(isAnswered).toBe(false);
    release();
    expect(await cluster.settle(reply)).toMatchObject({ kind: "atomic" });
    expect(await scenario.getEach()).toEqual([1, 1, 1]);
  }));

test("a write to another key survives if the write of the primary's lock is resumed in a later term", () =>
  runTransactions(async (scenario) => {
    const { cluster, recorder, names } = scenario;
    const release = scenario.hold(writesOf(names[0]));
    const reply = scenario.incrementAll(1, 30_000);
    await cluster.run(200);
    cluster.freeze(1);
    // The primary's next leader has no lock, so the increment releases that of its own key.
    expect(await cluster.settle(recorder.send(2, names[1], increment))).toMatchObject({
      result: 1,
    });
    cluster.thaw(1);
    release();
    expect(await cluster.settle(reply)).toMatchObject({ kind: "atomic" });
    expect(await scenario.getEach()).toEqual([1, 2, 1]);
  }));
