/**
 * Tracks the connections that carry plain HTTP. Runs pipelined requests in order, and answers
 * requests that are malformed or arrive too slowly.
 */

import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { setImmediate } from "../../../native-free-engine/base/real-timers.ts";
import { closingResponse } from "../../transport/refusal.ts";
import { handshakeMsMax } from "../../transport/sockets.ts";
import { sharedListener } from "./shared-listener.ts";
import type { TrackedConnection } from "./tracked-connection.ts";

/** Serves a request. The handler is responsible for the Host and Expect headers. */
export type HttpHandler = (
  request: IncomingMessage,
  response: ServerResponse,
  connection: TrackedConnection,
) => void;

/** An offer of any other protocol, such as the `Upgrade: h2c` of Java and curl, is an ordinary request. */
function offersWebSocket({ headers }: IncomingMessage): boolean {
  return headers.upgrade?.toLowerCase() === "websocket";
}

export const httpOptions = {
  shouldUpgradeCallback: offersWebSocket,
  maxHeaderSize: 32 << 10,
  headersTimeout: handshakeMsMax,
  requestTimeout: 60_000,
  connectionsCheckingInterval: 100,
  requireHostHeader: false,
};

const pipelinedRequestsMax = 1_024;
/** Longer than the 60 s that a request may take to arrive, or to wait for its quorum. */
const stallMsMin = 65_000;

export interface HttpConnectionsDeps {
  readonly idleTimeoutMs: number;
  open(socket: Socket): TrackedConnection;
  readonly handle: HttpHandler;
  /** Receives each connection error first. Returns true to leave the connection open. */
  keepIfUnused(socket: Duplex, errorCode: string | undefined): boolean;
}

interface ConnectionState {
  readonly connection: TrackedConnection;
  lastResponse: ServerResponse;
  /** Pipelined requests that wait for an earlier response. */
  queuedCount: number;
}

export class HttpConnections {
  readonly #states = new Map<Duplex, ConnectionState>();
  readonly #open: (socket: Socket) => TrackedConnection;
  readonly #handle: HttpHandler;
  readonly #onClose = sharedListener((socket: Duplex) => this.#states.delete(socket));

  constructor(server: Server, { idleTimeoutMs, open, handle, keepIfUnused }: HttpConnectionsDeps) {
    this.#open = open;
    this.#handle = handle;
    server.keepAliveTimeout = idleTimeoutMs;
    // Close connections that have stopped reading their response.
    server.timeout = Math.max(stallMsMin, idleTimeoutMs);
    // A trim of a log, or a delete or count of a range, can work for longer than that before it responds.
    server.on("timeout", (socket: Socket) => {
      if (!isBeingHandled(this.#states.get(socket)?.lastResponse)) socket.destroy();
    });
    // Still answer a client that shuts down its side of the connection after the request.
    Object.assign(server, { httpAllowHalfOpen: true });
    for (const event of ["request", "checkContinue", "checkExpectation"])
      server.on(event, this.#onRequest.bind(this));
    server.on("clientError", (error: NodeJS.ErrnoException, socket) => {
      if (!keepIfUnused(socket, error.code)) this.#onClientError(error, socket);
    });
  }

  get size(): number {
    return this.#states.size;
  }

  /** Makes clients with a certificate reconnect, so that TLS verifies them against a new CA. */
  closeCertificateClients(): void {
    for (const [socket, { connection }] of this.#states)
      if (connection.presented !== undefined) socket.destroy();
  }

  #onRequest(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    const state = this.#states.get(socket) ?? this.#track(socket, response);
    state.lastResponse = response;
    if (response.socket !== null) {
      this.#handle(request, response, state.connection);
      return;
    }
    // A pipelined response gets the socket once the previous one is sent. Waiting for that keeps
    // writes in order, and buffers only one response per connection.
    state.queuedCount += 1;
    if (state.queuedCount > pipelinedRequestsMax) socket.destroy();
    response.once("socket", () => {
      state.queuedCount -= 1;
      if (!socket.destroyed) setImmediate(this.#handle, request, response, state.connection);
    });
  }

  #track(socket: Socket, lastResponse: ServerResponse): ConnectionState {
    const state = { connection: this.#open(socket), lastResponse, queuedCount: 0 };
    this.#states.set(socket, state);
    socket.on("close", this.#onClose);
    return state;
  }

  #onClientError(error: NodeJS.ErrnoException, socket: Duplex): void {
    const refusal = describeClientError(error);
    const last = this.#states.get(socket)?.lastResponse;
    if (refusal !== undefined && socket.writable && canRefuseAfter(last)) {
      const { status, detail } = refusal;
      const body = `${JSON.stringify({ status, code: "INVALID_ARGUMENT", detail, applied: "no" })}\n`;
      socket.write(closingResponse(status, "application/problem+json", body));
    }
    socket.destroy();
  }
}

/** True if the node has the whole request, and its handler has not begun the response. */
function isBeingHandled(last: ServerResponse | undefined): boolean {
  return last !== undefined && last.socket !== null && last.req.complete && !last.headersSent;
}

/** False if the client would take a refusal as the answer to another request, such as a valid write. */
function canRefuseAfter(last: ServerResponse | undefined): boolean {
  if (last === undefined) return true;
  return last.req.complete ? last.writableFinished : last.socket !== null && !last.headersSent;
}

/** Returns undefined for TCP and TLS errors, which cannot be answered. */
function describeClientError({ code = "", message }: NodeJS.ErrnoException) {
  const { maxHeaderSize, headersTimeout, requestTimeout } = httpOptions;
  switch (code) {
    case "ERR_HTTP_REQUEST_TIMEOUT": {
      const limits = `the headers within ${headersTimeout} ms and the body within ${requestTimeout} ms`;
      return { status: 408, detail: `the request arrived too slowly; send ${limits}` };
    }
    case "HPE_HEADER_OVERFLOW":
      return {
        status: 431,
        detail: `the URL and headers exceed the limit of ${maxHeaderSize} bytes`,
      };
    case "HPE_INVALID_EOF_STATE":
      return { status: 400, detail: "the request is truncated; send it again" };
    case "HPE_INVALID_URL":
      return { status: 400, detail: "the URL is malformed; percent-encode special characters" };
    default:
      if (!code.startsWith("HPE_")) return undefined;
      return { status: 400, detail: `the request is not valid HTTP/1.1 (${message})` };
  }
}
