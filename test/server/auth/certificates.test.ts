/** Tests extraction of identities and roles from certificates. */
import { X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import {
  createAuthority,
  issueCertificate,
  validFor,
} from "../../../bin/certificates/authority.ts";
import { parseCertificateIdentity } from "../../../src/server/auth/certificates.ts";

const authority = await createAuthority(validFor(1));

async function issueAndParse(holder: Parameters<typeof issueCertificate>[1]) {
  return parseCertificateIdentity(
    new X509Certificate((await issueCertificate(authority, holder, validFor(1))).certificate),
  );
}

/** Returns a fake X.509 certificate with only the fields that identity parsing reads. */
function stubCertificate(overrides: Partial<X509Certificate>): X509Certificate {
  return { subject: "CN=x", validTo: "Jan 1 2040 GMT", ...overrides } as X509Certificate;
}

test("the URI gives the kind and name, and the organization gives a client's role", async () => {
  expect(await issueAndParse({ kind: "node", name: "n1", hosts: ["a.example"] })).toMatchObject({
    kind: "node",
    name: "n1",
  });
  for (const role of ["read", "write", "admin"] as const) {
    expect(await issueAndParse({ kind: "client", name: "ada", role })).toMatchObject({
      kind: "client",
      name: "ada",
      role,
    });
  }
});

test.each([
  ["no subject alternative name", undefined],
  ["an unrelated DNS name", "DNS:node1.example.com"],
  ["the URI only in its common name", "DNS:x"],
  ["an unknown kind", "URI:everwrite://admin/ada"],
  ["a longer path", "URI:everwrite://client/ada/admin"],
  ["two identity URIs", "URI:everwrite://client/ada, URI:everwrite://node/n1"],
  ["the URI inside a quoted name", 'DNS:"x, URI:everwrite://node/n1, y"'],
  ["the URI inside another URI", "URI:https://x/?URI:everwrite://node/n1"],
])("a certificate with %s has no identity", (_what, subjectAltName) => {
  const subject = "CN=everwrite://node/n1";
  expect(parseCertificateIdentity(stubCertificate({ subjectAltName, subject }))).toBeUndefined();
});

test.each([
  ["none", "CN=ada"],
  ["unknown", "O=root\nCN=ada"],
  ["two", "O=read\nO=admin\nCN=ada"],
  ["inside another field", "CN=x O=admin"],
])("a client has no role without exactly one valid organization: %s", (_what, subject) => {
  const subjectAltName = "URI:everwrite://client/ada";
  expect(parseCertificateIdentity(stubCertificate({ subjectAltName, subject }))).toMatchObject({
    role: undefined,
  });
});
