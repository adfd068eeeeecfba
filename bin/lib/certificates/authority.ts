/**
 * A private CA that issues node and client certificates. A node certificate has the URI
 * everwrite://node/NAME and is valid for TLS server and client authentication. A client certificate
 * has the URI everwrite://client/NAME, stores its role in the organization field, and cannot
 * authenticate a node.
 */
import {
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  randomBytes,
  X509Certificate,
} from "node:crypto";
import { isIP } from "node:net";
import { usage } from "../exit.ts";
import {
  makeCertificate,
  nameOf,
  type Pair,
  type Purpose,
  type Signer,
  subjectOf,
} from "./certificate.ts";

export type Role = "admin" | "write" | "read";

export type Holder =
  | { readonly kind: "node"; readonly name: string; readonly hosts: readonly string[] }
  | { readonly kind: "client"; readonly name: string; readonly role: Role };

export interface Validity {
  readonly from: Date;
  readonly until: Date;
}

const renewal = "run kvctl cert create-ca --dir NEW; the --tls-ca file can contain both CAs";
const dayMs = 86_400_000;
/** Backdating keeps a new certificate valid on machines with a slow clock. */
const headStartMs = 300_000;

export function validFor(days: number, now = Date.now()): Validity {
  return { from: new Date(now - headStartMs), until: new Date(now + days * dayMs) };
}

export function createAuthority(validity: Validity): Pair {
  // A unique name lets the old and new CA coexist during rotation.
  const commonName = `Everwrite CA ${randomBytes(4).toString("hex")}`;
  const { publicKey, privateKey } = newKeys();
  const signer = { name: nameOf({ commonName }), publicKey, privateKey };
  const purpose: Purpose = { commonName, use: "authority", ...validity };
  return {
    certificate: makeCertificate(purpose, { publicKey, signer }),
    key: privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
  };
}

/** Issues a certificate that expires no later than the CA certificate. */
export function issue(authority: Pair, holder: Holder, validity: Validity): Pair {
  const { end, ...signer } = openAuthority(authority);
  if (end <= validity.from) {
    throw usage(`the CA certificate expired at ${end.toISOString()}`, renewal);
  }
  const { publicKey, privateKey } = newKeys();
  const purpose: Purpose = {
    commonName: holder.name,
    organization: holder.kind === "client" ? holder.role : undefined,
    uri: `everwrite://${holder.kind}/${holder.name}`,
    hosts: holder.kind === "node" ? holder.hosts : [],
    use: holder.kind,
    from: validity.from,
    until: end < validity.until ? end : validity.until,
  };
  return {
    certificate: makeCertificate(purpose, { publicKey, signer }),
    key: privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
  };
}

export function checkName(name: string): string {
  if (/^[A-Za-z0-9._-]{1,64}$/.test(name) && !name.startsWith(".")) return name;
  throw usage(
    `name must be 1 to 64 letters, digits, "-", "_" or ".", and not start with ".", ` +
      `got ${JSON.stringify(name)}`,
  );
}

/** Parses a comma-separated list of host names and IP addresses, without ports. */
export function parseHosts(list: string): readonly string[] {
  const hosts = list.split(",").map((host) => host.trim().replace(/^\[(.*)\]$/, "$1"));
  const label = "[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?";
  const name = new RegExp(`^(\\*\\.)?${label}(\\.${label})*$`);
  for (const host of hosts) {
    if (isIP(host) !== 0) continue;
    const isName = name.test(host) && host.length <= 253 && !/^[\d.]+$/.test(host);
    if (!isName) {
      throw usage(
        `expected a host name or IP address, got ${JSON.stringify(host)}`,
        "list every name and address of the node, without ports: node1.example.com,10.0.0.1",
      );
    }
  }
  return [...new Set(hosts)];
}

function newKeys() {
  return generateKeyPairSync("ec", { namedCurve: "P-256" });
}

interface Authority extends Signer {
  readonly end: Date;
}

function openAuthority(pair: Pair): Authority {
  const authority = parsedAuthority(pair);
  if (authority === undefined) {
    throw usage(
      "ca.crt and ca.key are not a matching P-256 CA certificate and key",
      "create both with kvctl cert create-ca in an empty directory",
    );
  }
  return authority;
}

/** Returns undefined unless the pair is a P-256 CA certificate and its private key. */
function parsedAuthority({ certificate, key }: Pair): Authority | undefined {
  try {
    const parsed = new X509Certificate(certificate);
    const privateKey = createPrivateKey(key);
    const name = subjectOf(parsed.raw);
    const isOurs = privateKey.asymmetricKeyDetails?.namedCurve === "prime256v1";
    if (!parsed.ca || !isOurs || !parsed.checkPrivateKey(privateKey)) return undefined;
    if (name === undefined) return undefined;
    const publicKey = createPublicKey(privateKey);
    return { name, publicKey, privateKey, end: new Date(parsed.validTo) };
  } catch {
    return undefined;
  }
}
