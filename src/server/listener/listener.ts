/**
 * Listens on one port for peers, clients and plain HTTP, using TLS if the node has a certificate.
 * A WebSocket is authenticated during its upgrade, which must have no Origin header. Other requests
 * go to the HTTP handler. A connection has tight limits until it has authenticated.
 */
import { constants } from "node:crypto";
import http, { type IncomingMessage } from "node:http";
import { createServer as createHttpsServer } from "node:https";
import { type AddressInfo, Socket } from "node:net";
import type { Duplex } from "node:stream";
import { TLSSocket, type TlsOptions } from "node:tls";
import { ClusterError } from "../../errors.ts";
import { type Address, formatAddress } from "../../transport/address.ts";
import { rateLimitKey } from "../../transport/rate-limit-key.ts";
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
import { describeVerifyError, type PresentedCertificate } from "../auth/certificates.ts";
import type { NodeTls } from "../auth/credential-files.ts";
import { descriptorBudget } from "../resource-limits.ts";
import { type ConnectionBudget, ConnectionLimit } from "./connection-limit.ts";
import { HandshakeLimiter } from "./handshake-limiter.ts";
import {
  type HttpConnection,
  HttpConnections,
  type HttpHandler,
  httpOptions,
} from "./http-connections.ts";
import { PendingConnections } from "./pending-connections.ts";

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

export interface ListenOptions extends Address {
  /** Serves plain HTTP requests. Default: answer 404. */
  readonly onRequest?: HttpHandler;
  /** How long an HTTP connection may wait for its first or next request. Default: 65 s. */
  readonly idleTimeoutMs?: number | undefined;
  /** The certificate and key for accepting TLS connections. Default: plaintext. */
  readonly tls?: NodeTls | undefined;
  /** Accepts or refuses each connection. Default: refuse with NOT_READY until `setAdmit`. */
  readonly admit?: AdmissionHandler;
  /** Default: the budget without a limit on open files. */
  readonly budget?: ConnectionBudget;
  /** Called for each connection that arrives at the limit. */
  readonly onLimitReached?: (connectionsMax: number) => void;
}

export interface Listener {
  /** The bound address, with the actual port if port 0 was requested. */
  readonly address: Address;
  /** Returns the number of open connections that have sent a plain HTTP request. */
  httpConnectionCount(): number;
  /** Replaces the certificate for new connections. Has no effect on a plaintext listener. */
  setTls(tls: NodeTls): void;
  /** Replaces the function that accepts or refuses new connections. */
  setAdmit(admit: AdmissionHandler): void;
  /** Refuses new WebSocket connections. The port stays open, so that probes get an answer. */
  refuseUpgrades(): void;
  /** Closes all connections and resolves once the port is free. */
  close(): Promise<void>;
}

/** At most 500 plaintext or 100 TLS handshakes start per second. */
const handshakeIntervalMs = { plaintext: 2, tls: 10 };

/**
 * The length of the TCP accept queue. It must hold the burst from an HTTP connection pool, because
 * TCP retries a dropped connection only after a second or more.
 */
const backlog = 1_024;

/** Longer than the 60 s of common load balancers, so that they close an idle connection first. */
const httpIdleTimeoutMsDefault = 65_000;

export function listen(options: ListenOptions): Promise<Listener> {
  const { idleTimeoutMs = httpIdleTimeoutMsDefault } = options;
  let tls = options.tls;
  let admit = options.admit ?? refuseAsNotReady;
  const https = tls && createHttpsServer({ ...httpOptions, ...tlsOptionsOf(tls) });
  if (https !== undefined) trustIntermediateCas(https);
  const server = https ?? http.createServer(httpOptions);
  const { budget = descriptorBudget(Number.POSITIVE_INFINITY), onLimitReached = ignore } = options;
  const connectionLimit = new ConnectionLimit(budget, onLimitReached);
  const pending = new PendingConnections();
  const limiter = new HandshakeLimiter(handshakeIntervalMs[tls ? "tls" : "plaintext"]);
  limitHandshakes(server, pending, limiter, connectionLimit);
  const { onRequest = (_request, response) => response.writeHead(404).end() } = options;
  const httpConnections = new HttpConnections(server, {
    idleTimeoutMs,
    open: (socket) => newHttpConnection(socket, pending, limiter, idleTimeoutMs),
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
    const overLimit = connectionLimit.addWebSocket(socket, result.subprotocol.protocol);
    if (overLimit !== undefined) {
      sendRefusal(socket, overLimit);
      return;
    }
    pending.delete(connectionId(request.socket));
    upgradeHandlers.get(result.subprotocol)?.accept(request, socket, head, result);
  });
  return new Promise((resolve, reject) => {
    server.once("error", (error) => reject(listenError(options, error)));
    server.listen({ host: options.host, port: options.port, backlog }, () => {
      // Ignore errors once the server is listening. They are transient, like EMFILE from accept.
      server.on("error", ignore);
      const { address, port } = server.address() as AddressInfo;
      const stopped = new Promise<void>((done) => server.once("close", done));
      const refuseUpgrades = (): void => {
        admit = refuseAsNotReady;
      };
      resolve({
        address: { host: address, port },
        httpConnectionCount: () => httpConnections.size,
        setTls: (next) => {
          if (https === undefined) return;
          https.setSecureContext(tlsOptionsOf(next));
          trustIntermediateCas(https);
          if (next.ca !== tls?.ca) httpConnections.closeCertificateClients();
          tls = next;
        },
        setAdmit: (next) => {
          admit = next;
        },
        refuseUpgrades,
        close: () => {
          refuseUpgrades();
          if (server.listening) server.close();
          server.closeAllConnections();
          limiter.stop();
          pending.close();
          for (const each of upgradeHandlers.values()) each.terminate();
          return stopped;
        },
      });
    });
  });
}

/** Limits the number of unauthenticated connections and the rate at which handshakes start. */
function limitHandshakes(
  server: http.Server,
  pending: PendingConnections,
  limiter: HandshakeLimiter,
  connectionLimit: ConnectionLimit,
): void {
  const handlers = server.listeners("connection");
  server.removeAllListeners("connection");
  server.on("connection", (socket: Socket) => {
    const id = connectionId(socket);
    const address = rateLimitKey(socket.remoteAddress ?? "");
    const hasDescriptor = connectionLimit.add(socket) || pending.evictOldest();
    if (!hasDescriptor || !pending.add(id, address, socket)) {
      socket.destroy();
      return;
    }
    const start = (): void => {
      if (!socket.destroyed) for (const handler of handlers) handler.call(server, socket);
    };
    socket.on("error", ignore);
    socket.once("close", () => {
      pending.delete(id);
      limiter.cancel(address, start);
    });
    limiter.schedule(address, start);
  });
}

const ignore = (): void => undefined;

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

function newHttpConnection(
  socket: Socket,
  pending: PendingConnections,
  limiter: HandshakeLimiter,
  idleTimeoutMs: number,
): HttpConnection {
  const id = connectionId(socket);
  let state: "new" | "served" | "authenticated" = "new";
  const advanceTo = (next: typeof state): void => {
    if (state === "authenticated") return;
    if (state === "new") limiter.refund();
    state = next;
    if (next === "authenticated") pending.deleteAndRaiseCap(id);
    else pending.extend(id, idleTimeoutMs);
  };
  return {
    remote: socket.remoteAddress ?? "",
    presented: presentedCertificate(socket),
    markServed: () => advanceTo("served"),
    markAuthenticated: () => advanceTo("authenticated"),
  };
}

/**
 * Returns the server's TLS options. The handshake succeeds even without a valid client certificate,
 * so that the authenticator can reply with a clear error. Session resumption is disabled, because a
 * resumed session's certificate may no longer be valid.
 */
function tlsOptionsOf({ cert, key, ca }: NodeTls): TlsOptions {
  return {
    cert,
    key,
    ca,
    minVersion: "TLSv1.3",
    handshakeTimeout: handshakeMsMax,
    requestCert: ca !== undefined,
    rejectUnauthorized: false,
    secureOptions: constants.SSL_OP_NO_TICKET,
  };
}

/**
 * Makes every certificate in the CA file a trust anchor. Otherwise a chain must end in a root, and
 * trusting the root would also trust all its other CAs. `tls.Server` does not pass the option
 * `allowPartialTrustChain` on to its secure context, so set the flag there. If a runtime lacks these
 * internals, it still requires a root.
 */
function trustIntermediateCas(server: object): void {
  const internals: { _sharedCreds?: { context?: { setAllowPartialTrustChain?(): void } } } = server;
  internals._sharedCreds?.context?.setAllowPartialTrustChain?.();
}

function connectionId({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}

function admitUpgrade(
  admit: AdmissionHandler,
  request: IncomingMessage,
  subprotocol: Subprotocol,
): Refusal | (AdmittedConnection & { readonly subprotocol: Subprotocol }) {
  const { protocol, version } = subprotocol;
  const { headers, socket } = request;
  const remote = socket.remoteAddress ?? "";
  const presented = presentedCertificate(socket);
  const admission = admit({ protocol, version, headers, remote, presented });
  return admission.kind === "refused" ? admission : { ...admission, subprotocol };
}

function presentedCertificate(socket: Socket): PresentedCertificate | undefined {
  if (!(socket instanceof TLSSocket)) return undefined;
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) return undefined;
  const { authorized, authorizationError } = socket;
  const problem = authorized ? undefined : describeVerifyError(String(authorizationError));
  return { certificate, problem };
}

/** Selects the newest subprotocol that both sides support. */
function negotiateSubprotocol(request: IncomingMessage): Subprotocol | Refusal {
  if (request.headers.origin !== undefined) {
    const message = "requests with an Origin header (from web pages) are not allowed";
    return { status: 403, code: "ORIGIN_REFUSED", message };
  }
  const header = String(request.headers["sec-websocket-protocol"] ?? "");
  const names = header.split(",").map((name) => name.trim());
  const selected = subprotocols.find(({ name }) => names.includes(name));
  if (selected !== undefined) return selected;
  const supported = subprotocols.map(({ name }) => name).join(", ");
  const requested = JSON.stringify(names.join(", ").slice(0, 64));
  const message = `unsupported protocol ${requested}; this node supports ${supported}`;
  return { status: 400, code: "PROTOCOL_UNSUPPORTED", message };
}

function listenError(address: Address, error: NodeJS.ErrnoException): ClusterError {
  const reasons: Readonly<Record<string, string>> = {
    EADDRINUSE: "the address is already in use",
    EADDRNOTAVAIL: "this machine has no such address",
    EACCES: "permission denied",
    ENOTFOUND: "no such host",
  };
  const reason = reasons[error.code ?? ""] ?? error.message;
  const message = `cannot listen on ${formatAddress(address)}: ${reason}`;
  return new ClusterError("ADDRESS_UNAVAILABLE", message, { cause: error });
}
