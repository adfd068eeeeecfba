/**
 * Extracts the identity from a verified certificate. The name comes from the subject alternative
 * name, everwrite://node/NAME or everwrite://client/NAME. A client's role comes from the
 * organization field. The common name is ignored, because certificates issued for other purposes
 * also have a common name.
 */
import type { X509Certificate } from "node:crypto";
import { type Role, roles } from "./authorization.ts";

export type VerifiedIdentity =
  | { readonly kind: "node"; readonly name: string; readonly expiresAt: number }
  | {
      readonly kind: "client";
      readonly name: string;
      readonly role: Role | undefined;
      readonly expiresAt: number;
    };

export interface PresentedCertificate {
  readonly certificate: X509Certificate;
  /** The verification failure, such as an unknown CA or expiry. Undefined if valid. */
  readonly problem: string | undefined;
}

const identityUriPattern = /^URI:everwrite:\/\/(node|client)\/([A-Za-z0-9._-]{1,64})$/;

/** Reads the identity from the everwrite:// URI. Returns undefined for zero or several URIs. */
export function parseCertificateIdentity(
  certificate: X509Certificate,
): VerifiedIdentity | undefined {
  const names = certificate.subjectAltName ?? "";
  // Reject quoted names. Node.js quotes a name that contains a comma, and splitting such a name
  // below could yield a forged URI.
  if (names.includes('"')) return undefined;
  const matches = names.split(", ").map((name) => identityUriPattern.exec(name));
  const [match, second] = matches.filter((found) => found !== null);
  if (match === undefined || second !== undefined) return undefined;
  const [, kind, name = ""] = match;
  const expiresAt = Date.parse(certificate.validTo);
  if (kind === "node") return { kind, name, expiresAt };
  return { kind: "client", name, role: parseRole(certificate.subject), expiresAt };
}

/** Reads the role from the single `O=` field of `subject`, which has one field per line. */
function parseRole(subject: string | undefined): Role | undefined {
  const organizations = (subject ?? "").split("\n").filter((line) => line.startsWith("O="));
  const [only] = organizations;
  return organizations.length === 1 ? roles.find((role) => `O=${role}` === only) : undefined;
}

const verifyErrorMessages: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: "expired",
  CERT_NOT_YET_VALID: "not yet valid",
  INVALID_PURPOSE: "key usage does not allow client authentication",
  DEPTH_ZERO_SELF_SIGNED_CERT: "not signed by this cluster's CA",
  SELF_SIGNED_CERT_IN_CHAIN: "not signed by this cluster's CA",
  UNABLE_TO_GET_ISSUER_CERT: "not signed by this cluster's CA",
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: "not signed by this cluster's CA",
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: "not signed by this cluster's CA",
  CERT_SIGNATURE_FAILURE: "not signed by this cluster's CA",
};

export function describeVerifyError(reason: string): string {
  return verifyErrorMessages[reason] ?? `verification failed (${reason})`;
}
