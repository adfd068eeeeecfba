/** Tests connections that wait for the handshake rate limit. */
import { once } from "node:events";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { listen } from "../../../src/server/listener/listener.ts";

test.each([
  { sent: "nothing", request: "", response: /^$/ },
  { sent: "a request", request: "GET / HTTP/1.0\r\n\r\n", response: /^HTTP\/1.1 404/ },
])("a burst of connections that send $sent and half-close is closed", async (example) => {
  // No idle timeout closes a connection during the test.
  const listener = await listen({ host: "127.0.0.1", port: 0, idleTimeoutMs: 3_600_000 });
  onTestFinished(() => listener.close());
  const exchange = async (): Promise<string> => {
    const socket = connect(listener.address.port, "127.0.0.1");
    await once(socket, "connect");
    return text(socket.end(example.request));
  };
  for (const response of await Promise.all(Array.from({ length: 32 }, exchange)))
    expect(response).toMatch(example.response);
});

test("1,000 connections from one address at once are all served", async () => {
  const listener = await listen({
    host: "127.0.0.1",
    port: 0,
    onRequest: (_request, response, connection) => {
      connection.markAuthenticated();
      response.end();
    },
  });
  onTestFinished(() => listener.close());
  const exchange = (): Promise<string> =>
    text(connect(listener.address.port, "127.0.0.1").end("GET / HTTP/1.0\r\n\r\n"));
  const responses = await Promise.all(Array.from({ length: 1_000 }, exchange));
  expect(responses.filter((one) => one.startsWith("HTTP/1.1 200"))).toHaveLength(1_000);
});
