/** HTTP clients for tests. Unlike `fetch`, they send paths and headers exactly as given. */
import { once } from "node:events";
import http, { type IncomingMessage } from "node:http";
import https, { type RequestOptions } from "node:https";
import { connect } from "node:net";
import { buffer } from "node:stream/consumers";
import { expect, onTestFinished } from "vitest";

interface Target {
  readonly address: string;
}

function endpointOf({ address }: Target) {
  return { host: "127.0.0.1", port: Number(address.split(":")[1]) };
}

/** Sends `line`, such as "GET /v1/kv/a". Uses TLS if `ca` is set. */
export async function send(
  node: Target,
  line: string,
  { body, ...options }: RequestOptions & { body?: string | Uint8Array } = {},
) {
  const [method, path] = line.split(" ");
  const request = (options.ca ? https : http).request({
    ...endpointOf(node),
    method,
    path,
    agent: false,
    ...options,
  });
  const response = await new Promise<IncomingMessage>((resolve, reject) =>
    request.on("response", resolve).on("error", reject).end(body),
  );
  const { statusCode: status, headers } = response;
  const bytes = await buffer(response);
  const text = bytes.toString();
  const json = text && headers["content-type"]?.endsWith("json") ? JSON.parse(text) : undefined;
  return {
    status,
    headers,
    bytes,
    text,
    json,
    /** The status and, for an error, its code. */
    outcome: `${status} ${json?.code ?? ""}`.trim(),
    /** Request headers that send the response's context back. */
    context: { "everwrite-context": String(headers["everwrite-context"]) },
    isReused: request.reusedSocket,
  };
}

/** Opens an event stream. Returns a function that reads the next event, or undefined at the end. */
export async function openEvents({ address }: Target, path: string, headers: object = {}) {
  const response = await fetch(`http://${address}${path}`, {
    headers: { accept: "text/event-stream", ...headers },
  });
  expect(Object.fromEntries(response.headers)).toMatchObject({
    "content-type": "text/event-stream",
    "x-accel-buffering": "no",
  });
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  onTestFinished(() => reader.cancel());
  let text = "";
  return async () => {
    for (;;) {
      const match = /event: (\w+)\ndata: (.*)\n(?:id: ?(.*)\n)?\n/.exec(text);
      if (match !== null) {
        text = text.slice(match.index + match[0].length);
        return { event: match[1], id: match[3], ...JSON.parse(match[2]!) };
      }
      const { done, value } = await reader.read();
      if (done) return undefined;
      text += value;
    }
  };
}

/** Opens a TCP connection and writes `text`. */
export function sendRaw(node: Target, text: string) {
  const socket = connect(endpointOf(node));
  let received = "";
  socket.on("error", () => socket.destroy());
  socket.on("data", (chunk) => {
    received += chunk;
  });
  socket.write(text);
  return {
    socket,
    /** Resolves with everything received. */
    closed: new Promise<string>((resolve) => socket.on("close", () => resolve(received))),
    async waitFor(expected: string): Promise<string> {
      while (!received.includes(expected)) await once(socket, "data");
      return received;
    },
  };
}

export function requestHead(line: string, ...headers: string[]): string {
  return [`${line} HTTP/1.1`, "Host: localhost", ...headers, "", ""].join("\r\n");
}
