/** Process warnings, which each module emits once. */
import { afterEach, beforeEach, expect, type MockInstance, test, vi } from "vitest";
import { NodeFixture } from "../server/node-fixture.ts";

const seconds = Math.floor(Date.now() / 1000) + 3_600;
const secondsWarning = [
  expect.stringContaining(`${seconds} looks like seconds`),
  { code: "EVERWRITE_EXPIRY_IN_SECONDS" },
];
let fixture: NodeFixture;
let warn: MockInstance;

beforeEach(() => {
  vi.resetModules();
  fixture = new NodeFixture();
  warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
});

afterEach(async () => {
  vi.restoreAllMocks();
  await fixture.close();
});

test.each(["set", "batch"])(
  "the engine's %s warns once about an expiry in seconds",
  async (call) => {
    const { openEngine } = await import("../../native-free-engine/index.ts");
    const db = await openEngine(fixture.path("engine"), { workers: false });
    const write = (expiresAt) =>
      call === "set"
        ? db.set("key", "value", { expiresAt })
        : db.batch([{ type: "put", key: "key", value: "value", expiresAt }]);
    for (const expiresAt of [1, Date.now() - 1, seconds * 1000, seconds, seconds + 1])
      await write(expiresAt);
    await db.close();
    expect(warn.mock.calls).toEqual([secondsWarning]);
  },
);

test.each([false, true])(
  "the client warns about seconds, with consistent: %s",
  async (consistent) => {
    const { connect } = await import("../../src/client/client.ts");
    const node = await fixture.start("a", { n: 1, partitions: 16 });
    const client = await connect(node.address);
    await client.createBucket("tokens", { consistent });
    for (const expiresAt of [seconds * 1000, seconds, seconds + 1])
      await client.bucket("tokens").set("key", "value", { expiresAt });
    await client.close();
    expect(warn.mock.calls).toEqual([secondsWarning]);
  },
);

test("the client warns about the use of a context that an older node's scan lacks", async () => {
  const { checkedContext } = await import("../../src/client/input.ts");
  const { foundFromScan } = await import("../../src/client/results.ts");
  const { keyOf } = await import("../../src/core/base/key.ts");
  const { noVersions } = await import("../../src/core/versions/versions.ts");
  const { context } = foundFromScan({ key: keyOf("", Uint8Array.of(1)), versions: noVersions });
  expect(warn).not.toHaveBeenCalled();
  for (let i = 0; i < 2; i++) expect(checkedContext(context)?.bytes).toHaveLength(0);
  expect(warn.mock.calls).toEqual([[expect.any(String), { code: "EVERWRITE_SCAN_CONTEXT" }]]);
});

test("the client warns once about a Set in a JSON value", async () => {
  const { connect } = await import("../../src/client/client.ts");
  const node = await fixture.start("a", { n: 1, partitions: 16 });
  await using client = await connect(node.address, { valueEncoding: "json" });
  for (const key of "ab") await client.set(key, { tags: new Set([1]) });
  expect(warn.mock.calls).toEqual([[expect.any(String), { code: "EVERWRITE_LOSSY_JSON" }]]);
});
