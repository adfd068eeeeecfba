/** Tombstone GC removes the records of consistent keys without bringing a value back. */
import { expect, test } from "vitest";
import { isEmpty } from "../../../src/core/versions/versions.ts";
import { versionsAt } from "../inspect.ts";
import { gcTunings } from "../situation.ts";
import { keyNamed } from "./recorder.ts";
import { carriesRecords, get, isRequestOrData, Scenario, set } from "./scenario.ts";

test.each([
  { leader: "has the new watermark", getsWatermark: true },
  { leader: "is a round behind", getsWatermark: false },
])("a collected value stays expired if a slow leader $leader", async ({ getsWatermark }) => {
  const scenario = await Scenario.start({ gcTuning: gcTunings.eager });
  const { cluster } = scenario;
  // Node 1 leads the GC rounds, so the second owner must be another node.
  for (let i = 0; scenario.owners[1] === 1; i++) scenario.name = scenario.keyIn(i);
  const [a, b] = scenario.owners;
  await scenario.call(a, set(10, 1));
  let isCollected = false;
  scenario.drop((_, to, message) => {
    if (to !== b || message.kind !== "floor") return false;
    isCollected ||= message.watermark.expiredBefore > 0;
    cluster.clockOf(b).setOffset(-60_000);
    return !getsWatermark;
  });
  expect(await cluster.runUntil(() => isCollected, 20_000)).toBe(true);
  await cluster.run(100);
  scenario.drop(
    (_, to, message) => to === b && (message.kind === "floor" || isRequestOrData(message)),
  );
  expect(isEmpty(await versionsAt(cluster, a, keyNamed(scenario.name)))).toBe(true);
  expect(await scenario.call(a, get)).toMatchObject({ outcome: "ok", result: undefined });
  // The second owner can learn the watermark only once it leads.
  let isLeading = false;
  scenario.drop((from, to, message) => {
    isLeading ||=
      from === b && message.kind === "ballot-requests" && message.requests[0]?.kind === "read";
    return to === a ? isRequestOrData(message) : message.kind === "floor" && !isLeading;
  });
  expect(await scenario.call(b, get, 8_000)).toMatchObject({ outcome: "ok", result: undefined });
});

test("a delayed write of an old leader does not undo a collected delete", async () => {
  const scenario = await Scenario.start({ gcTuning: gcTunings.eager });
  const { cluster } = scenario;
  const [a, b, c] = scenario.owners;
  await scenario.call(a, set(10));
  // No owner stores the next write, so the watermark does not cover it.
  const store = cluster.storeOf(a);
  const run = store.run.bind(store);
  store.run = (work, done) => {
    if (work.kind !== "replicate") run(work, done);
  };
  let deliver: (() => void) | undefined;
  cluster.intercept = (_from, to, message, send) => {
    if (to === c && message.kind === "ballot-requests") deliver = send;
    return carriesRecords(message);
  };
  expect(await scenario.call(a, set(20), 200)).toMatchObject({ outcome: "unknown" });
  store.run = run;
  scenario.drop((_, to, { kind }) =>
    to === c ? kind === "ballot-requests" : to === a && /^(probe|forward)$/.test(kind),
  );
  await scenario.call(b, get);
  expect(await scenario.call(b, { kind: "delete" })).toMatchObject({ outcome: "ok" });
  await cluster.run(10_000);
  deliver!();
  await cluster.run(100);
  expect(isEmpty(await versionsAt(cluster, c, keyNamed(scenario.name)))).toBe(true);
});
