/**
 * Starts nodes that require TLS, client tokens and peer authentication. All keys are generated at
 * run time.
 */
import { createHash, randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  type CertificateRole,
  createAuthority,
  issueCertificate,
  validFor,
} from "../../bin/certificates/authority.ts";
import type { CertificatePair } from "../../bin/certificates/certificate.ts";
import type { Client, ConnectOptions } from "../../src/client/api.ts";
import { connect } from "../../src/client/client.ts";
import type { NodeConfig } from "../../src/server/config/config.ts";
import { type RunningNode, startNode } from "../../src/server/server.ts";

export interface TestToken {
  readonly name: string;
  readonly token: string;
  readonly role: CertificateRole;
  readonly prefixes?: readonly string[];
  readonly expires?: string;
}

/**
 * Selects the security mechanisms: TLS, the peer secret and client tokens. All are on by default.
 */
export interface SecureClusterOptions {
  readonly hasTls?: boolean;
  readonly hasSecret?: boolean;
  readonly hasTokens?: boolean;
}

const authority = await createAuthority(validFor(30));
const nodePair = await issueCertificate(
  authority,
  { kind: "node", name: "n", hosts: ["127.0.0.1", "localhost"] },
  validFor(10),
);

export class SecureCluster {
  readonly base = mkdtempSync(join(tmpdir(), "everwrite-closed-"));
  readonly authority: CertificatePair = authority;
  readonly secret = randomBytes(32).toString("base64url");
  readonly tokens: readonly TestToken[] = [
    { name: "root", token: newToken(), role: "admin" },
    { name: "writer", token: newToken(), role: "write" },
    { name: "reader", token: newToken(), role: "read" },
    { name: "carts", token: newToken(), role: "write", prefixes: [":cart/", "shop:user/"] },
    { name: "late", token: newToken(), role: "admin", expires: "2020-01-01T00:00:00Z" },
  ];
  readonly #options: SecureClusterOptions;
  readonly #closers: (() => Promise<unknown>)[] = [];

  constructor(options: SecureClusterOptions = {}) {
    this.#options = options;
    this.#write("ca.crt", this.authority.certificate);
    this.#write("node.crt", nodePair.certificate);
    this.#write("node.key", nodePair.key);
    this.#write("secret", `${this.secret}\n`);
    const entries = this.tokens.map(({ token, ...entry }) => ({ ...entry, sha256: hashOf(token) }));
    this.#write("tokens.json", JSON.stringify({ tokens: entries }));
  }

  /** Clusters share one CA. Overwrites this cluster's TLS files with those of an unrelated CA. */
  async writeForeignCertificates(): Promise<void> {
    const foreign = await createAuthority(validFor(30));
    const identity = { kind: "node", name: "n", hosts: ["127.0.0.1"] } as const;
    const { certificate, key } = await issueCertificate(foreign, identity, validFor(10));
    this.#write("ca.crt", foreign.certificate);
    this.#write("node.crt", certificate);
    this.#write("node.key", key);
  }

  get securityConfig(): Partial<NodeConfig> {
    const { hasTls = true, hasSecret = true, hasTokens = true } = this.#options;
    const path = (name: string): string => join(this.base, name);
    return {
      ...(hasTls
        ? { tlsCert: path("node.crt"), tlsKey: path("node.key"), tlsCa: path("ca.crt") }
        : {}),
      ...(hasSecret ? { peerSecretFile: path("secret") } : {}),
      ...(hasTokens ? { tokenFile: path("tokens.json") } : {}),
    };
  }

  /**
   * Starts a node. For speed, the cluster has only 16 partitions, and the node does not fsync each
   * write.
   */
  async start(name: string, overrides: Partial<NodeConfig> = {}): Promise<RunningNode> {
    const node = await startNode({
      data: join(this.base, name),
      listen: "127.0.0.1:0",
      durability: "os",
      memtableBytes: 1 << 20,
      cacheBytes: 1 << 20,
      ...(overrides.join === undefined ? { partitions: 16 } : {}),
      ...this.securityConfig,
      ...overrides,
    });
    this.#closers.push(() => node.close().catch(() => undefined));
    return node;
  }

  token(name: string): string {
    return this.tokens.find((entry) => entry.name === name)?.token ?? "";
  }

  clientCertificate(name: string, role: CertificateRole): Promise<CertificatePair> {
    return issueCertificate(this.authority, { kind: "client", name, role }, validFor(10));
  }

  get tls(): ConnectOptions["tls"] {
    return this.#options.hasTls === false ? undefined : { ca: this.authority.certificate };
  }

  /** Connects with the token called `name`. */
  async connect(node: RunningNode, name: string, overrides: ConnectOptions = {}): Promise<Client> {
    const client = await connect(node.address, {
      token: this.token(name),
      tls: this.tls,
      ...overrides,
    });
    this.#closers.push(() => client.close());
    return client;
  }

  async close(): Promise<void> {
    for (const close of this.#closers.splice(0).reverse()) await close();
    rmSync(this.base, { recursive: true, force: true });
  }

  #write(name: string, text: string): void {
    writeFileSync(join(this.base, name), text, { mode: 0o600 });
  }
}

export function newToken(): string {
  return randomBytes(32).toString("base64url");
}

function hashOf(token: string): string {
  return createHash("sha256").update(token).digest("hex");
}
