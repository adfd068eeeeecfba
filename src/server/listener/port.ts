/**
 * A listening TCP or TLS port of any protocol. It limits the rate at which handshakes start, and
 * the number and age of connections that have not authenticated.
 */
import { constants } from "node:crypto";
import type { AddressInfo, Server, Socket } from "node:net";
import { TLSSocket, type TlsOptions, type Server as TlsServer } from "node:tls";
import { ClusterError } from "../../errors.ts";
import { type Address, formatAddress } from "../../transport/address.ts";
import { loadAddressParser, rateLimitKey } from "../../transport/rate-limit-key.ts";
import { handshakeMsMax } from "../../transport/sockets.ts";
import type { ConnectionSource } from "../auth/authenticator.ts";
import { describeVerifyError, type PresentedCertificate } from "../auth/certificates.ts";
import type { NodeTls } from "../auth/credential-files.ts";
import { ConnectionLimit } from "./connection-limit.ts";
import { HandshakeLimiter } from "./handshake-limiter.ts";
import { PendingConnections } from "./pending-connections.ts";
import { PortConnection, type TrackedConnection } from "./tracked-connection.ts";

export interface PortOptions extends Address {
  /** The certificate and key for accepting TLS connections. Default: plaintext. */
  readonly tls?: NodeTls | undefined;
  /** Shared by all ports of a node. Default: the budget without a limit on open files. */
  readonly connectionLimit?: ConnectionLimit;
}

/** At most 500 plaintext or 100 TLS handshakes start per second. */
const handshakeIntervalMs = { plaintext: 2, tls: 10 };

/**
 * The length of the TCP accept queue. It must hold the burst from an HTTP connection pool, because
 * TCP retries a dropped connection only after a second or more.
 */
const backlog = 1_024;

const ignore = (): void => undefined;

export class Port {
  readonly pending = new PendingConnections();
  readonly connectionLimit: ConnectionLimit;
  readonly limiter: HandshakeLimiter;
  readonly #server: Server | TlsServer;
  readonly #options: PortOptions;
  readonly #closed: Promise<void>;

  /** `server` must already have its "connection" handlers. Create a TLS server with `tlsOptionsOf`. */
  constructor(server: Server | TlsServer, options: PortOptions) {
    loadAddressParser();
    this.#server = server;
    this.#options = options;
    this.connectionLimit = options.connectionLimit ?? new ConnectionLimit();
    this.limiter = new HandshakeLimiter(handshakeIntervalMs[options.tls ? "tls" : "plaintext"]);
    this.#closed = new Promise((resolve) => server.once("close", resolve));
    trustIntermediateCas(server);
    const handlers = server.listeners("connection");
    server.removeAllListeners("connection");
    server.on("connection", (socket: Socket) =>
      this.#limitHandshake(socket, () => {
        if (!socket.destroyed) for (const handler of handlers) handler.call(server, socket);
      }),
    );
  }

  /** Resolves with the bound address, which has the actual port if port 0 was requested. */
  listen(): Promise<Address> {
    const { host, port } = this.#options;
    return new Promise((resolve, reject) => {
      // Errors after a successful bind are ignored. They are transient, like EMFILE from accept.
      this.#server.on("error", (error) => reject(listenError(this.#options, error)));
      // Without `exclusive`, workers of node:cluster share the port, although their databases differ.
      this.#server.listen({ host, port, backlog, exclusive: true }, () => {
        const bound = this.#server.address() as AddressInfo;
        resolve({ host: bound.address, port: bound.port });
      });
    });
  }

  /** A connection that was served but has not authenticated may stay idle for `idleTimeoutMs`. */
  track(socket: Socket, idleTimeoutMs: number): TrackedConnection {
    return new PortConnection(this, socket, sourceOf(socket), connectionId(socket), idleTimeoutMs);
  }

  setTls(tls: NodeTls): void {
    if (!this.#options.tls || !("setSecureContext" in this.#server)) return;
    this.#server.setSecureContext(tlsOptionsOf(tls));
    trustIntermediateCas(this.#server);
  }

  /** Closes the unauthenticated connections. Resolves once the caller has closed the others. */
  close(): Promise<void> {
    if (this.#server.listening) this.#server.close();
    this.limiter.stop();
    this.pending.close();
    return this.#closed;
  }

  #limitHandshake(socket: Socket, start: () => void): void {
    const { pending, connectionLimit } = this;
    const id = connectionId(socket);
    const address = rateLimitKey(socket.remoteAddress ?? "");
    // If the peer closes a waiting connection without sending a byte, the protocol's handlers miss
    // the event, and the connection would stay half-open until its idle timeout.
    const closeUnused = (): void => void socket.destroy();
    let hasBegun = false;
    const begin = (): void => {
      hasBegun = true;
      socket.off("end", closeUnused);
      start();
    };
    const onClose = (): void => pending.delete(id);
    // Without its listener, an authenticated connection retains none of these closures.
    const onDelete = (): void => {
      socket.off("close", onClose);
      if (!hasBegun) this.limiter.cancel(address, begin);
    };
    const hasDescriptor = connectionLimit.add(socket) || pending.evictOne();
    if (!hasDescriptor || !pending.add(id, address, socket, onDelete)) {
      socket.destroy();
      return;
    }
    socket.on("error", ignore).on("end", closeUnused).on("close", onClose);
    this.limiter.schedule(address, begin);
  }
}

/**
 * Returns the server's TLS options. The handshake succeeds even without a valid client certificate,
 * so that the authenticator can reply with a clear error. Session resumption is disabled, because a
 * resumed session's certificate may no longer be valid.
 */
export function tlsOptionsOf({ cert, key, ca }: NodeTls): TlsOptions {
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

export function connectionId({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}

export function sourceOf(socket: Socket): ConnectionSource {
  return { remote: socket.remoteAddress ?? "", presented: presentedCertificate(socket) };
}

function presentedCertificate(socket: Socket): PresentedCertificate | undefined {
  if (!(socket instanceof TLSSocket)) return undefined;
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) return undefined;
  const { authorized, authorizationError } = socket;
  const problem = authorized ? undefined : describeVerifyError(String(authorizationError));
  return { certificate, problem };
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
