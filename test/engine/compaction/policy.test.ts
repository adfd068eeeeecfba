/** Tests the budget of the compactions that reads start. */
import { expect, test } from "vitest";
import { CompactionPolicy } from "../../../native-free-engine/compaction/policy.ts";
import { resolveEngineSettings } from "../../../native-free-engine/options.ts";
import { fakeTable, versionOf } from "../version-fixture.ts";

test("a compaction by size resets the budget that earlier reads added", () => {
  const { tuning } = resolveEngineSettings({}, { memoryBytes: 1 << 30 });
  const version = versionOf([fakeTable(2, "a", "z")], [fakeTable(1, "a", "z")]);
  const counts = { filterSkips: 1e8, extraScanSeeks: 0 };
  const policy = new CompactionPolicy(tuning, version, () => counts);
  const { plan, reason } = policy.pick(version, false)!;
  expect(reason).toBe("reads");
  policy.onCompacted({ plan, reason: "size" }, version);
  expect(policy.pick(version, false)).toBeUndefined();
  counts.filterSkips += 1e6;
  expect(policy.pick(version, false)?.reason).toBe("reads");
});
