/** Writes that arrive together with the close of their connection. */
import { once } from "node:events";
import { afterAll, afterEach, expect, test, vi } from "vitest";
import { NodeFixture } from "../node-fixture.ts";
import { requestHead, sendRaw } from "./http-client.ts";

const fixture = new NodeFixture();
afterAll(() => fixture.close());
afterEach(() => vi.restoreAllMocks());

/** Advances the monotonic clock, which a node takes for a pause of its process. */
function simulatePause(pauseMs: number): void {
  const now = performance.now.bind(performance);
  vi.spyOn(performance, "now").mockImplementation(() => now() + pauseMs);
}

/** Half-closes after the request. The node shares this event loop, so it reads both together. */
async function sendAndClose(node: Parameters<typeof sendRaw>[0], line: string): Promise<string> {
  const { socket, closed } = sendRaw(node, "");
  await once(socket, "connect");
  socket.end(`${requestHead(line, "Content-Length: 3")}old`);
  return closed;
}

test("a caller that half-closes after its request can write", async () => {
  const node = await fixture.start("running", { n: 1 });
  const client = await node.client({ valueEncoding: "utf8" });
  try {
    for (const line of ["PUT /v1/kv/a", "PUT /v1/kv/b?blind=true", "DELETE /v1/kv/c"])
      expect(await sendAndClose(node, line), line).toMatch(/^\S+ 204/);
    expect((await client.getMany(["a", "b"])).map(({ value }) => value)).toEqual(["old", "old"]);
  } finally {
    await client.close();
  }
});

test("after a pause, a write on a closed connection does not undo a later write", async () => {
  const node = await fixture.start("paused", { n: 1 });
  const client = await node.client({ valueEncoding: "utf8" });
  try {
    await client.set("k", "later");
    simulatePause(3_000);
    for (const line of ["PUT /v1/kv/k", "PUT /v1/kv/k?blind=true", "DELETE /v1/kv/k"])
      expect(await sendAndClose(node, line), line).toMatch(/NOT_READY/);
    expect((await client.get("k")).values).toEqual(["later"]);
    expect(await sendAndClose(node, "PUT /v1/kv/unwritten")).toMatch(/^\S+ 204/);
  } finally {
    await client.close();
  }
});
