/** The timeout of a connection without traffic. */
import { once } from "node:events";
import { createServer, get } from "node:http";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { HttpConnections } from "../../../src/server/listener/http-connections.ts";

/** Sends a request to a server that calls `handle` with the response and a promise of the next timeout. */
async function responseOf(handle) {
  const server = createServer().listen(0, "127.0.0.1");
  onTestFinished(() => {
    server.close().closeAllConnections();
  });
  new HttpConnections(server, {
    idleTimeoutMs: 65_000,
    open: () => ({}),
    handle: ({ socket }, response) => handle(response, once(socket.setTimeout(1), "timeout")),
    keepIfUnused: () => false,
  });
  await once(server, "listening");
  const [response] = await once(get(`http://127.0.0.1:${server.address().port}`), "response");
  return text(response);
}

test("a connection stays open while its request is being handled", async () => {
  const handle = (response, timeout) => timeout.then(() => response.end("done"));
  expect(await responseOf(handle)).toBe("done");
});

test("a connection whose response has stalled is closed", async () => {
  const stalled = responseOf((response) => response.write("part"));
  await expect(stalled).rejects.toMatchObject({ code: "ECONNRESET" });
});
