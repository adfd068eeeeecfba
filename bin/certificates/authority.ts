/**
 * A private CA that issues node and client certificates. A node certificate has the URI
 * everwrite://node/NAME and is valid for TLS server and client authentication. A client certificate
 * has the URI everwrite://client/NAME, stores its role in the organization field, and cannot
 * authenticate a node.
 */

import { createPrivateKey, generateKeyPairSync, randomBytes, X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import { usageError } from "../cli/exit.ts";
import {
  type CertificatePair,
  type CertificateTemplate,
  makeCertificate,
  type Signer,
} from "./certificate.ts";

export type CertificateRole = "admin" | "write" | "read";

export type CertificateIdentity =
  | { readonly kind: "node"; readonly name: string; readonly hosts: readonly string[] }
  | { readonly kind: "client"; readonly name: string; readonly role: CertificateRole };

export interface Validity {
  readonly from: Date;
  readonly until: Date;
}

const caRenewalHint =
  'run "kvctl cert create-ca --dir NEW"; the --tls-ca file can contain the old and the new CA';
const dayMs = 86_400_000;
/** Certificates become valid this long before creation, to allow for machines with slow clocks. */
const backdateMs = 300_000;

export function validFor(days: number, now = Date.now()): Validity {
  return { from: new Date(now - backdateMs), until: new Date(now + days * dayMs) };
}

export async function createAuthority(validity: Validity): Promise<CertificatePair> {
  // A unique name lets the old and new CA coexist during rotation.
  const commonName = `Everwrite CA ${randomBytes(4).toString("hex")}`;
  return createPair({ commonName, use: "authority", ...validity });
}

/** Issues a certificate that expires no later than the CA certificate. */
export async function issueCertificate(
  authority: CertificatePair,
  identity: CertificateIdentity,
  validity: Validity,
): Promise<CertificatePair> {
  const signer = tryParseAuthority(authority);
  if (signer === undefined) {
    throw usageError(
      "ca.crt and ca.key are not a matching CA certificate and unencrypted key",
      'create both with "kvctl cert create-ca" in an empty directory',
    );
  }
  const { end } = signer;
  if (end <= validity.from) {
    throw usageError(`the CA certificate expired at ${end.toISOString()}`, caRenewalHint);
  }
  const template: CertificateTemplate = {
    commonName: identity.name,
    organization: identity.kind === "client" ? identity.role : undefined,
    uri: `everwrite://${identity.kind}/${identity.name}`,
    hosts: identity.kind === "node" ? identity.hosts : [],
    use: identity.kind,
    from: validity.from,
    until: end < validity.until ? end : validity.until,
  };
  return createPair(template, signer);
}

export function validateCertificateName(name: string): string {
  if (/^[A-Za-z0-9._-]{1,64}$/.test(name) && !name.startsWith(".")) return name;
  throw usageError(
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
    // A certificate cannot store an IPv6 zone, such as %eth0.
    if (isIP(host) !== 0 && !host.includes("%")) continue;
    const isName = name.test(host) && host.length <= 253 && !/^[\d.]+$/.test(host);
    if (!isName) {
      throw usageError(
        `expected a host name or IP address, got ${JSON.stringify(host)}`,
        "list every name and address of the node, without ports: node1.example.com,10.0.0.1",
      );
    }
  }
  return [...new Set(hosts)];
}

/** Generates a key and its certificate, which is self-signed unless `issuer` is given. */
async function createPair(
  template: CertificateTemplate,
  issuer?: Signer,
): Promise<CertificatePair> {
  const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const signer = issuer ?? { privateKey };
  const certificate = await makeCertificate(template, { publicKey, signer });
  return { certificate, key: privateKey.export({ type: "pkcs8", format: "pem" }).toString() };
}

/** Returns undefined unless the pair is a CA certificate and its private key. */
function tryParseAuthority({ certificate, key }: CertificatePair) {
  try {
    const parsed = new X509Certificate(certificate);
    const privateKey = createPrivateKey(key);
    if (!parsed.ca || !parsed.checkPrivateKey(privateKey)) return undefined;
    return { certificate: parsed.raw, privateKey, end: new Date(parsed.validTo) };
  } catch {
    return undefined;
  }
}
