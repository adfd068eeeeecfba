/** A TLS-terminating proxy in front of a plaintext port, with test certificates. */
import { type AddressInfo, connect, type Socket } from "node:net";
import { createServer, type TlsOptions } from "node:tls";
import {
  createAuthority,
  issueCertificate,
  type Validity,
  validFor,
} from "../../../bin/certificates/authority.ts";
import type { CertificatePair } from "../../../bin/certificates/certificate.ts";

export const authority = await createAuthority(validFor(30));
export const untrustedAuthority = await createAuthority(validFor(30));

const dayMs = 86_400_000;
export const expiredValidity: Validity = {
  from: new Date(Date.now() - 20 * dayMs),
  until: new Date(Date.now() - 10 * dayMs),
};

export function issueNodeCertificate(
  hosts: readonly string[] = ["127.0.0.1", "localhost"],
  overrides: { readonly from?: CertificatePair; readonly validity?: Validity } = {},
): Promise<CertificatePair> {
  const holder = { kind: "node", name: "n1", hosts } as const;
  return issueCertificate(overrides.from ?? authority, holder, overrides.validity ?? validFor(10));
}

const defaultPair = await issueNodeCertificate();

export interface TlsProxy {
  readonly address: string;
  /** Number of connections so far, including failed handshakes. */
  readonly connectionCount: number;
  dropConnections(): void;
  close(): void;
}

export async function openTlsProxy(
  address: string,
  pair: CertificatePair = defaultPair,
  overrides: TlsOptions = {},
): Promise<TlsProxy> {
  const [host = "", port = ""] = address.split(":");
  const open = new Set<Socket>();
  let connectionCount = 0;
  const server = createServer(
    { cert: pair.certificate, key: pair.key, minVersion: "TLSv1.3", ...overrides },
    (inbound) => {
      const upstream = connect(Number(port), host);
      inbound.pipe(upstream).pipe(inbound);
      upstream.on("error", () => inbound.destroy());
      upstream.on("close", () => inbound.destroy());
      inbound.on("error", () => upstream.destroy());
      inbound.on("close", () => upstream.destroy());
    },
  );
  server.on("connection", (socket: Socket) => {
    connectionCount += 1;
    open.add(socket);
    socket.on("error", () => {});
    socket.on("close", () => open.delete(socket));
  });
  server.on("tlsClientError", () => {});
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const dropConnections = (): void => {
    for (const socket of open) socket.destroy();
  };
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    get connectionCount() {
      return connectionCount;
    },
    dropConnections,
    close: () => {
      server.close();
      dropConnections();
    },
  };
}
