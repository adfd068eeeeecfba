/** Process warnings, which each module emits once. */
import { afterEach, beforeEach, expect, type MockInstance, test, vi } from "vitest";
import { NodeFixture } from "../server/node-fixture.ts";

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

test("the client warns once about a Date in a JSON value", async () => {
  const { connect } = await import("../../src/client/client.ts");
  const node = await fixture.start("a", { n: 1, partitions: 16 });
  await using client = await connect(node.address, { valueEncoding: "json" });
  for (const key of "ab") await client.set(key, { at: new Date(0) });
  expect(warn.mock.calls).toEqual([[expect.any(String), { code: "EVERWRITE_LOSSY_JSON" }]]);
});
