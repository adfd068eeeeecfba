/**
 * Builds X.509 certificates (RFC 5280) signed with ECDSA P-256, which every TLS 1.3 implementation
 * supports. A URI in the subject alternative names identifies the node or client. The common name
 * cannot serve that purpose, because certificates for unrelated servers also have a common name.
 */
import { createHash, type KeyObject, randomBytes, sign } from "node:crypto";
import { isIPv4, isIPv6 } from "node:net";
import * as der from "./der.ts";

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
  /** The DER-encoded subject of the signer's certificate. */
  readonly name: Uint8Array;
  readonly publicKey: KeyObject;
  readonly privateKey: KeyObject;
}

const oids = {
  ecdsaWithSha256: "1.2.840.10045.4.3.2",
  commonName: "2.5.4.3",
  organization: "2.5.4.10",
  subjectKey: "2.5.29.14",
  keyUsage: "2.5.29.15",
  alternativeNames: "2.5.29.17",
  basicConstraints: "2.5.29.19",
  authorityKey: "2.5.29.35",
  extendedKeyUsage: "2.5.29.37",
  serverAuth: "1.3.6.1.5.5.7.3.1",
  clientAuth: "1.3.6.1.5.5.7.3.2",
} as const;

/** Returns the signed certificate in PEM format. */
export function makeCertificate(
  template: CertificateTemplate,
  { publicKey, signer }: { readonly publicKey: KeyObject; readonly signer: Signer },
): string {
  const algorithm = der.sequence(der.objectIdentifier(oids.ecdsaWithSha256));
  const extensions = encodeExtensions(template, publicKey, signer.publicKey);
  const content = der.sequence(
    der.contextTag(0, der.integer(Uint8Array.of(2)), "explicit"),
    der.integer(randomSerialNumber()),
    algorithm,
    signer.name,
    der.sequence(der.time(template.from), der.time(template.until)),
    encodeDistinguishedName(template),
    publicKey.export({ type: "spki", format: "der" }),
    der.contextTag(3, der.sequence(...extensions), "explicit"),
  );
  const signature = sign("sha256", content, signer.privateKey);
  const signed = der.sequence(content, algorithm, der.bitString(signature));
  const base64 = Buffer.from(signed).toString("base64");
  const lines = base64.match(/.{1,64}/g) ?? [];
  return `-----BEGIN CERTIFICATE-----\n${lines.join("\n")}\n-----END CERTIFICATE-----\n`;
}

export function encodeDistinguishedName(name: DistinguishedName): Uint8Array {
  const { commonName, organization } = name;
  const field = (id: string, value: string) =>
    der.set(der.sequence(der.objectIdentifier(id), der.utf8String(value)));
  return der.sequence(
    ...(organization === undefined ? [] : [field(oids.organization, organization)]),
    field(oids.commonName, commonName),
  );
}

/** Returns the DER-encoded subject, which is the sixth field of TBSCertificate. */
export function readSubject(certificate: Uint8Array): Uint8Array | undefined {
  const [content] = der.childElements(certificate);
  return content === undefined ? undefined : der.childElements(content)[5];
}

/** Returns a positive 16-byte serial number with 126 random bits. */
function randomSerialNumber(): Uint8Array {
  const bytes = randomBytes(16);
  bytes[0] = ((bytes[0] ?? 0) & 0x7f) | 0x40;
  return bytes;
}

function encodeExtensions(
  { use, uri, hosts = [] }: CertificateTemplate,
  publicKey: KeyObject,
  signerKey: KeyObject,
): readonly Uint8Array[] {
  const isAuthority = use === "authority";
  const uses = [...(use === "node" ? [oids.serverAuth] : []), oids.clientAuth].map(
    der.objectIdentifier,
  );
  const names = hosts.map(encodeHostAltName);
  if (uri !== undefined) names.unshift(der.contextTag(6, Buffer.from(uri, "ascii"), "implicit"));
  // Path length 0 forbids intermediate CAs.
  const constraints = isAuthority ? [der.booleanTrue(), der.integer(Uint8Array.of(0))] : [];
  // keyUsage flags: 0x06 is keyCertSign and cRLSign, and 0x80 is digitalSignature.
  const [usageBits, unusedBits] = isAuthority ? [0x06, 1] : [0x80, 7];
  const signerId = der.contextTag(0, keyIdentifier(signerKey), "implicit");
  return [
    extension(oids.basicConstraints, der.sequence(...constraints), "critical"),
    extension(oids.keyUsage, der.bitString(Uint8Array.of(usageBits), unusedBits), "critical"),
    ...(isAuthority ? [] : [extension(oids.extendedKeyUsage, der.sequence(...uses))]),
    ...(names.length > 0 ? [extension(oids.alternativeNames, der.sequence(...names))] : []),
    extension(oids.subjectKey, der.octetString(keyIdentifier(publicKey))),
    extension(oids.authorityKey, der.sequence(signerId)),
  ];
}

function extension(id: string, value: Uint8Array, criticality?: "critical"): Uint8Array {
  const critical = criticality === undefined ? [] : [der.booleanTrue()];
  return der.sequence(der.objectIdentifier(id), ...critical, der.octetString(value));
}

/** Derives a key identifier: the first 20 bytes of the key's SHA-256. RFC 5280 allows any hash. */
function keyIdentifier(key: KeyObject): Uint8Array {
  const bytes = key.export({ type: "spki", format: "der" });
  return createHash("sha256").update(bytes).digest().subarray(0, 20);
}

function encodeHostAltName(host: string): Uint8Array {
  const address = addressBytes(host);
  return address === undefined
    ? der.contextTag(2, Buffer.from(host, "ascii"), "implicit")
    : der.contextTag(7, address, "implicit");
}

/** Encodes an IP address as 4 or 16 bytes. Returns undefined if `host` is not an IP address. */
function addressBytes(host: string): Uint8Array | undefined {
  if (isIPv4(host)) return Uint8Array.from(host.split(".").map(Number));
  if (!isIPv6(host)) return undefined;
  // URL parsing normalizes the address to hexadecimal groups with at most one "::".
  const normalized = new URL(`http://[${host}]/`).hostname.slice(1, -1);
  const [head = "", tail] = normalized.split("::");
  const groups = (side: string): string[] => (side === "" ? [] : side.split(":"));
  const [before, after] = [groups(head), groups(tail ?? "")];
  const gap = Array.from({ length: 8 - before.length - after.length }, () => "0");
  const all = [...before, ...gap, ...after].map((group) => Number.parseInt(group, 16));
  return Uint8Array.from(all.flatMap((group) => [group >> 8, group & 0xff]));
}
