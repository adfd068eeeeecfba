/**
 * Listens on one port for peers, clients and plain HTTP, using TLS if the node has a certificate.
 * A WebSocket is authenticated during its upgrade, which must have no Origin header. Other requests
 * go to the HTTP handler.
 */
import http, { type IncomingMessage } from "node:http";
import { createServer as createHttpsServer } from "node:https";
import { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { setTimeout } from "../../../native-free-engine/base/real-timers.ts";
import { type Refusal, type Refused, sendRefusal } from "../../transport/refusal.ts";
import {
  type AdmittedConnection,
  handshakeMsMax,
  type Protocol,
  type Subprotocol,
  subprotocols,
  UpgradeHandler,
} from "../../transport/sockets.ts";
import type { ConnectionRequest } from "../auth/authenticator.ts";
import { HttpConnections, type HttpHandler, httpOptions } from "./http-connections.ts";
import type { Listener } from "./listeners.ts";
import type { PendingConnections } from "./pending-connections.ts";
import { connectionId, Port, type PortOptions, sourceOf, tlsOptionsOf } from "./port.ts";
import { negotiateSubprotocol } from "./subprotocol.ts";

export interface IncomingConnection extends ConnectionRequest {
  readonly protocol: Protocol;
  /** The negotiated protocol version. */
  readonly version: number;
}

/** The decision to accept or refuse an inbound connection. */
export type Admission = ({ readonly kind: "admitted" } & AdmittedConnection) | Refused;

type AdmissionHandler = (incoming: IncomingConnection) => Admission;

const refuseAsNotReady: AdmissionHandler = () => ({
  kind: "refused",
  status: 503,
  code: "NOT_READY",
  message: "the node is starting or stopping; retry shortly or use another node",
});

export interface ListenOptions extends PortOptions {
  /** Serves plain HTTP requests. Default: answer 404. */
  readonly onRequest?: HttpHandler;
  /** How long an HTTP connection may wait for its first or next request. Default: 65 s. */
  readonly idleTimeoutMs?: number | undefined;
  /** Accepts or refuses each connection. Default: refuse with NOT_READY until `setAdmit`. */
  readonly admit?: AdmissionHandler;
}

/** While it drains, it refuses WebSocket connections but keeps the port open for probes. */
export interface MainListener extends Listener {
  /** Returns the number of open connections that have sent a plain HTTP request. */
  httpConnectionCount(): number;
  /** Replaces the function that accepts or refuses new connections. */
  setAdmit(admit: AdmissionHandler): void;
}

/** Longer than the 60 s of common load balancers, so that they close an idle connection first. */
const httpIdleTimeoutMsDefault = 65_000;

export async function listen(options: ListenOptions): Promise<MainListener> {
  const { idleTimeoutMs = httpIdleTimeoutMsDefault } = options;
  let { tls, admit = refuseAsNotReady } = options;
  const server = tls
    ? createHttpsServer({ ...httpOptions, ...tlsOptionsOf(tls) })
    : http.createServer(httpOptions);
  const port = new Port(server, options);
  const { pending, connectionLimit } = port;
  const { onRequest = (_request, response) => response.writeHead(404).end() } = options;
  const httpConnections = new HttpConnections(server, {
    idleTimeoutMs,
    open: (socket) => port.track(socket, idleTimeoutMs),
    handle: (request, response, connection) => {
      connectionLimit.onHttpRequest(request.socket, response);
      onRequest(request, response, connection);
    },
    keepIfUnused: (socket, code) =>
      socket instanceof Socket && keepIfUnused(socket, code, pending, idleTimeoutMs),
  });
  const upgradeHandlers = new Map(subprotocols.map((one) => [one, new UpgradeHandler(one)]));
  server.on("upgrade", (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    socket.on("error", () => socket.destroy());
    const subprotocol = negotiateSubprotocol(request);
    const result = "code" in subprotocol ? subprotocol : admitUpgrade(admit, request, subprotocol);
    if ("code" in result) {
      const { delayMs = 0 } = result;
      if (delayMs === 0) sendRefusal(socket, result);
      else setTimeout(() => sendRefusal(socket, result), delayMs).unref();
      return;
    }
    const overLimit = connectionLimit.addLongLived(socket, result.subprotocol.protocol);
    if (overLimit !== undefined) {
      sendRefusal(socket, overLimit);
      return;
    }
    pending.delete(connectionId(request.socket));
    upgradeHandlers.get(result.subprotocol)?.accept(request, socket, head, result);
  });
  const drain = (): void => {
    admit = refuseAsNotReady;
  };
  return {
    address: await port.listen(),
    httpConnectionCount: () => httpConnections.size,
    setTls: (next) => {
      port.setTls(next);
      if (next.ca !== tls?.ca) httpConnections.closeCertificateClients();
      tls = next;
    },
    setAdmit: (next) => {
      admit = next;
    },
    drain,
    close: () => {
      drain();
      const closed = port.close();
      server.closeAllConnections();
      for (const each of upgradeHandlers.values()) each.terminate();
      return closed;
    },
  };
}

/**
 * Load balancers open connections in advance, but Node.js counts the time for the TLS handshake and
 * the first headers from the connect. If such a timeout finds no byte of either, the connection
 * stays pending until the idle timeout. The first byte of a request restarts the headers timeout.
 */
function keepIfUnused(
  socket: Socket,
  errorCode: string | undefined,
  pending: PendingConnections,
  idleTimeoutMs: number,
): boolean {
  const id = connectionId(socket);
  const isUnused =
    (errorCode === "ERR_HTTP_REQUEST_TIMEOUT" && socket.bytesRead === 0) ||
    (errorCode === "ERR_TLS_HANDSHAKE_TIMEOUT" && pending.isSilent(id));
  if (isUnused) pending.extend(id, Math.max(0, idleTimeoutMs - handshakeMsMax));
  return isUnused;
}

function admitUpgrade(
  admit: AdmissionHandler,
  request: IncomingMessage,
  subprotocol: Subprotocol,
): Refusal | (AdmittedConnection & { readonly subprotocol: Subprotocol }) {
  const { protocol, version } = subprotocol;
  const { headers, socket } = request;
  const admission = admit({ protocol, version, headers, ...sourceOf(socket) });
  return admission.kind === "refused" ? admission : { ...admission, subprotocol };
}
