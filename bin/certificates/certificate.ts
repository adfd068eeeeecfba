/**
 * Builds X.509 certificates with @peculiar/x509. A URI in the subject alternative names identifies
 * the node or client. The common name cannot serve that purpose, because certificates for unrelated
 * servers also have a common name.
 */
// @peculiar/x509 needs this polyfill to be loaded first.
import "reflect-metadata";
import { type KeyObject, webcrypto } from "node:crypto";
import { isIP } from "node:net";
import * as x509 from "@peculiar/x509";
import type Ipaddr from "ipaddr.js";
import { lazyPackage, requirePackage } from "../../native-free-engine/base/lazy-package.ts";
import { usageError } from "../cli/exit.ts";

/** A certificate and its private key, as PEM text or file paths. */
export interface CertificatePair {
  readonly certificate: string;
  readonly key: string;
}

interface DistinguishedName {
  readonly commonName: string;
  readonly organization?: string | undefined;
}

export interface CertificateTemplate extends DistinguishedName {
  readonly uri?: string | undefined;
  /** Host names and IP addresses for the subject alternative names. */
  readonly hosts?: readonly string[];
  /** The certificate's purpose. Determines the basicConstraints and keyUsage extensions. */
  readonly use: "authority" | "node" | "client";
  readonly from: Date;
  readonly until: Date;
}

export interface Signer {
  /** The issuer's DER-encoded certificate. Omit it to create a self-signed certificate. */
  readonly certificate?: Uint8Array;
  readonly privateKey: KeyObject;
}

/** Web Crypto signature algorithms, by the curve or type of the signing key. */
const signingAlgorithms = new Map([
  ["prime256v1", { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" }],
  ["secp384r1", { name: "ECDSA", namedCurve: "P-384", hash: "SHA-384" }],
  ["secp521r1", { name: "ECDSA", namedCurve: "P-521", hash: "SHA-512" }],
  ["rsa", { name: "RSASSA-PKCS1-v1_5", hash: "SHA-256" }],
  ["ed25519", { name: "Ed25519" }],
]);

/** Returns the signed certificate in PEM format. */
export async function makeCertificate(
  template: CertificateTemplate,
  { publicKey, signer }: { readonly publicKey: KeyObject; readonly signer: Signer },
): Promise<string> {
  const issuer = signer.certificate && new x509.X509Certificate(new Uint8Array(signer.certificate));
  const spki = new Uint8Array(publicKey.export({ type: "spki", format: "der" }));
  const subject = toName(template);
  const certificate = await x509.X509CertificateGenerator.create({
    subject,
    issuer: issuer?.subjectName ?? subject,
    notBefore: template.from,
    notAfter: template.until,
    publicKey: spki,
    ...(await importSigningKey(signer.privateKey)),
    extensions: [
      ...usageExtensions(template),
      await x509.SubjectKeyIdentifierExtension.create(spki),
      ...(issuer === undefined ? [] : [await authorityKeyIdentifier(issuer)]),
    ],
  });
  return `${certificate.toString("pem").trimEnd()}\n`;
}

async function importSigningKey(key: KeyObject) {
  const type = key.asymmetricKeyDetails?.namedCurve ?? key.asymmetricKeyType ?? "unknown";
  const algorithm = signingAlgorithms.get(type);
  if (algorithm === undefined) {
    throw usageError(
      `cannot sign with a CA key of type ${type}`,
      "use a CA with an RSA, P-256, P-384, P-521 or Ed25519 key",
    );
  }
  const pkcs8 = key.export({ type: "pkcs8", format: "der" });
  const signingKey = await webcrypto.subtle.importKey("pkcs8", pkcs8, algorithm, false, ["sign"]);
  return { signingKey, signingAlgorithm: algorithm };
}

function toName({ commonName, organization }: DistinguishedName): x509.Name {
  return new x509.Name([
    ...(organization === undefined ? [] : [{ O: [{ utf8String: organization }] }]),
    { CN: [{ utf8String: commonName }] },
  ]);
}

/** Copies the issuer's subject key identifier, as RFC 5280 section 4.2.1.2 requires. */
async function authorityKeyIdentifier(issuer: x509.X509Certificate): Promise<x509.Extension> {
  const { keyId } =
    issuer.getExtension(x509.SubjectKeyIdentifierExtension) ??
    (await x509.SubjectKeyIdentifierExtension.create(issuer.publicKey));
  return new x509.AuthorityKeyIdentifierExtension(keyId);
}

function usageExtensions({ use, uri, hosts = [] }: CertificateTemplate): x509.Extension[] {
  const isCritical = true;
  const { keyCertSign, cRLSign, digitalSignature } = x509.KeyUsageFlags;
  if (use === "authority") {
    return [
      // Path length 0 forbids intermediate CAs.
      new x509.BasicConstraintsExtension(true, 0, isCritical),
      new x509.KeyUsagesExtension(keyCertSign | cRLSign, isCritical),
    ];
  }
  const { serverAuth, clientAuth } = x509.ExtendedKeyUsage;
  const names = hosts.map(toAlternativeName);
  if (uri !== undefined) names.unshift({ type: "url", value: uri });
  return [
    new x509.BasicConstraintsExtension(false, undefined, isCritical),
    new x509.KeyUsagesExtension(digitalSignature, isCritical),
    new x509.ExtendedKeyUsageExtension(use === "node" ? [serverAuth, clientAuth] : [clientAuth]),
    new x509.SubjectAlternativeNameExtension(names),
  ];
}

const loadAddressParser = lazyPackage<typeof Ipaddr>(() => requirePackage("ipaddr.js"));

function toAlternativeName(host: string): x509.JsonGeneralName {
  if (isIP(host) === 0) return { type: "dns", value: host };
  // Expand "::" and any embedded IPv4 address, so that the encoder sees only one IPv6 notation.
  return { type: "ip", value: loadAddressParser().parse(host).toNormalizedString() };
}
