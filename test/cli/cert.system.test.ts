/**
 * Checks that node:crypto can parse the generated certificates, and that they work in real TLS
 * handshakes.
 */
import { createPublicKey, X509Certificate } from "node:crypto";
import { mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { connect, createServer, type TLSSocket } from "node:tls";
import { describe, expect, onTestFinished, test } from "vitest";
import {
  type CertificateIdentity,
  createAuthority,
  issueCertificate,
  parseHosts,
  validFor,
} from "../../bin/certificates/authority.ts";
import type { CertificatePair } from "../../bin/certificates/certificate.ts";
import { execFileSync, spawnSync } from "../support/blocking-spawn.mjs";
import { kvctlInProcess, scratch } from "./run-kvctl.ts";

const dayMs = 86_400_000;
const decade = validFor(3650);
const authority = await createAuthority(decade);

function node(
  hosts: readonly string[],
  from: CertificatePair = authority,
): Promise<CertificatePair> {
  return issueCertificate(from, { kind: "node", name: "n1", hosts }, validFor(30));
}

function client(from: CertificatePair = authority): Promise<CertificatePair> {
  return issueCertificate(from, { kind: "client", name: "ada", role: "write" }, validFor(30));
}

interface HandshakeResult {
  /** The client's handshake error, or undefined if the client accepted the server's certificate. */
  readonly clientError: string | undefined;
  /** The server's verification result for the client certificate. */
  readonly clientAuth:
    | { readonly isAuthorized: boolean; readonly authError: string | undefined }
    | undefined;
  readonly protocol: string | null | undefined;
}

/** Runs one mutual TLS handshake over loopback. */
async function handshake(options: {
  readonly server: CertificatePair;
  readonly client?: CertificatePair;
  readonly ca?: string;
  readonly host?: string;
}): Promise<HandshakeResult> {
  const {
    server: serverPair,
    client: clientPair,
    ca = authority.certificate,
    host = "127.0.0.1",
  } = options;
  let clientAuth: HandshakeResult["clientAuth"];
  const server = createServer({
    cert: serverPair.certificate,
    key: serverPair.key,
    ca: authority.certificate,
    requestCert: true,
    rejectUnauthorized: false,
    minVersion: "TLSv1.3",
  });
  onTestFinished(() => void server.close());
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const serverDone = new Promise<void>((resolve) => {
    server.on("tlsClientError", () => resolve());
    server.on("secureConnection", (socket: TLSSocket) => {
      const authError = socket.authorizationError as unknown;
      clientAuth = {
        isAuthorized: socket.authorized,
        authError: authError === null ? undefined : String(authError),
      };
      socket.on("error", () => {});
      resolve();
    });
  });
  const { port } = server.address() as AddressInfo;
  const ended = await new Promise<Pick<HandshakeResult, "clientError" | "protocol">>((resolve) => {
    const socket = connect({
      port,
      host: "127.0.0.1",
      servername: host === "127.0.0.1" ? "" : host,
      ca,
      ...(clientPair === undefined ? {} : { cert: clientPair.certificate, key: clientPair.key }),
      checkServerIdentity: (_name, certificate) => checkHost(host, certificate.raw),
    });
    socket.on("secureConnect", () => {
      resolve({ clientError: undefined, protocol: socket.getProtocol() });
      socket.end();
    });
    socket.on("error", (error: NodeJS.ErrnoException) => {
      resolve({ clientError: error.code ?? error.message, protocol: undefined });
    });
  });
  await serverDone;
  return { ...ended, clientAuth };
}

function checkHost(host: string, raw: Uint8Array): Error | undefined {
  const certificate = new X509Certificate(raw);
  const found = /^[\d.]+$|:/.test(host) ? certificate.checkIP(host) : certificate.checkHost(host);
  return found === undefined ? new Error("WRONG_HOST") : undefined;
}

describe("certificates", () => {
  test("a node certificate has its URI, hosts, and server and client key usages", async () => {
    const parsed = new X509Certificate(
      (await node(["localhost", "127.0.0.1", "2001:db8::1:2"])).certificate,
    );
    expect(parsed.subjectAltName?.split(", ")).toEqual([
      "URI:everwrite://node/n1",
      "DNS:localhost",
      "IP Address:127.0.0.1",
      "IP Address:2001:DB8:0:0:0:0:1:2",
    ]);
    expect([parsed.subject, parsed.ca, parsed.keyUsage]).toEqual([
      "CN=n1",
      false,
      ["1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2"],
    ]);
    expect(parsed.checkHost("localhost")).toBe("localhost");
    expect(parsed.checkHost("n1")).toBeUndefined();
    expect(parsed.checkIP("2001:db8::1:2")).toBe("2001:db8::1:2");
    expect(parsed.checkIP("127.0.0.2")).toBeUndefined();
  });

  test("a client certificate has its name, role and only the client key usage", async () => {
    const parsed = new X509Certificate((await client()).certificate);
    expect([parsed.subjectAltName, parsed.subject, parsed.ca, parsed.keyUsage]).toEqual([
      "URI:everwrite://client/ada",
      "O=write\nCN=ada",
      false,
      ["1.3.6.1.5.5.7.3.2"],
    ]);
  });

  test("a certificate verifies only against its self-signed CA", async () => {
    const [parsed, ca, other] = [await node(["a"]), authority, await createAuthority(decade)].map(
      ({ certificate }) => new X509Certificate(certificate),
    ) as [X509Certificate, X509Certificate, X509Certificate];
    expect([ca.ca, ca.verify(ca.publicKey), ca.checkIssued(ca)]).toEqual([true, true, true]);
    expect([parsed.verify(ca.publicKey), parsed.checkIssued(ca)]).toEqual([true, true]);
    expect([parsed.verify(other.publicKey), parsed.checkIssued(other)]).toEqual([false, false]);
    expect(other.subject).not.toBe(ca.subject);
  });

  test("a certificate matches its private key and has a unique serial number", async () => {
    const [one, two] = [await node(["a"]), await node(["a"])];
    const parsed = new X509Certificate(one.certificate);
    expect(parsed.publicKey.equals(createPublicKey(one.key))).toBe(true);
    expect(parsed.publicKey.equals(createPublicKey(two.key))).toBe(false);
    expect(parsed.serialNumber).toMatch(/^[0-9A-F]{24,40}$/);
    expect(parsed.serialNumber).not.toBe(new X509Certificate(two.certificate).serialNumber);
  });

  test("expiry is as requested, including after 2050, and capped by the CA's expiry", async () => {
    const end = (pair: CertificatePair): number =>
      Date.parse(new X509Certificate(pair.certificate).validTo);
    const now = Date.now();
    expect(Math.abs(end(await node(["a"])) - (now + 30 * dayMs))).toBeLessThan(60_000);
    const old = await createAuthority(validFor(36_500, now));
    expect(Math.abs(end(old) - (now + 36_500 * dayMs))).toBeLessThan(60_000);
    const long = await issueCertificate(
      authority,
      { kind: "node", name: "n", hosts: ["a"] },
      validFor(36_500),
    );
    expect(end(long)).toBe(end(authority));
    const ended = await createAuthority(validFor(1, now - 10 * dayMs));
    await expect(node(["a"], ended)).rejects.toThrow(/the CA certificate expired/);
  });

  test("issuing fails without a matching CA certificate and key", async () => {
    const identity: CertificateIdentity = { kind: "client", name: "eve", role: "admin" };
    const mixed = { certificate: authority.certificate, key: (await createAuthority(decade)).key };
    for (const wrong of [
      await client(),
      await node(["a"]),
      mixed,
      { certificate: "x", key: "y" },
    ]) {
      await expect(issueCertificate(wrong, identity, validFor(1))).rejects.toThrow(
        /not a matching CA certificate/,
      );
    }
  });
});

describe("TLS handshake", () => {
  test("both sides authenticate with TLS 1.3", async () => {
    const server = await node(["127.0.0.1", "localhost"]);
    expect(await handshake({ server, client: await client() })).toEqual({
      clientError: undefined,
      protocol: "TLSv1.3",
      clientAuth: { isAuthorized: true, authError: undefined },
    });
    const peer = await handshake({ server, client: await node(["b"]), host: "localhost" });
    expect(peer.clientAuth).toMatchObject({ isAuthorized: true });
  });

  test("rejects a server certificate with the wrong CA, validity, host or usage", async () => {
    const now = Date.now();
    const identity: CertificateIdentity = { kind: "node", name: "n", hosts: ["127.0.0.1"] };
    const past = { from: new Date(now - 20 * dayMs), until: new Date(now - 10 * dayMs) };
    const future = { from: new Date(now + 10 * dayMs), until: new Date(now + 20 * dayMs) };
    const wrong: readonly (readonly [CertificatePair, RegExp])[] = [
      [await node(["127.0.0.1"], await createAuthority(decade)), /^UNABLE_TO_/],
      [await issueCertificate(authority, identity, past), /^CERT_HAS_EXPIRED$/],
      [await issueCertificate(authority, identity, future), /^CERT_NOT_YET_VALID$/],
      [await node(["127.0.0.2", "localhost"]), /^WRONG_HOST$/],
      [await client(), /^INVALID_PURPOSE$/],
    ];
    for (const [server, code] of wrong) {
      expect((await handshake({ server })).clientError).toMatch(code);
    }
  });

  test("rejects an untrusted, expired or missing client certificate", async () => {
    const server = await node(["127.0.0.1"]);
    const now = Date.now();
    const past = { from: new Date(now - 20 * dayMs), until: new Date(now - 10 * dayMs) };
    const identity: CertificateIdentity = { kind: "client", name: "ada", role: "admin" };
    const authError = async (clientPair?: CertificatePair): Promise<string | undefined> =>
      (await handshake(clientPair === undefined ? { server } : { server, client: clientPair }))
        .clientAuth?.authError;
    expect(await authError(await client())).toBeUndefined();
    expect(await authError(await client(await createAuthority(decade)))).toMatch(/^UNABLE_TO_/);
    expect(await authError(await issueCertificate(authority, identity, past))).toBe(
      "CERT_HAS_EXPIRED",
    );
    expect(await authError()).toMatch(/^UNABLE_TO_/);
  });
});

test("parseHosts accepts only host names and IP addresses", () => {
  expect(parseHosts("a, b.example.com,10.0.0.1,[::1],*.example.com,a")).toEqual([
    "a",
    "b.example.com",
    "10.0.0.1",
    "::1",
    "*.example.com",
  ]);
  const wrong = ["", "a,", "a:7400", "10.0.0", "256.1.1.1", "-a", "a-", "a..b", "a b", "é", "a\0b"];
  for (const host of [
    ...wrong,
    `${"a".repeat(64)}`,
    "fe80::1%eth0",
    "*.*.a",
    "a.*",
    "everwrite://node/x",
  ]) {
    expect(() => parseHosts(host), host).toThrow(/expected a host name or IP address/);
  }
});

const hasOpenssl = spawnSync("openssl", ["version"]).stdout?.includes("OpenSSL 3") === true;

test
  .runIf(hasOpenssl)
  .each([
    "kvctl",
    "rsa:2048",
    "ed25519",
    ...["P-256", "P-384", "P-521"].map((curve) => `ec -pkeyopt ec_paramgen_curve:${curve}`),
  ])("certificates pass strict OpenSSL verification with the CA: %s", async (caType) => {
  const cwd = scratch();
  const openssl = (line: string) =>
    execFileSync("openssl", line.split(" "), { cwd, encoding: "utf8", stdio: "pipe" });
  const cert = async (...args: string[]) =>
    expect(await kvctlInProcess(["cert", ...args, "--dir", cwd])).toMatchObject({ code: 0 });
  if (caType === "kvctl") await cert("create-ca");
  else {
    openssl(
      `req -x509 -newkey ${caType} -nodes -keyout ca.key -out ca.crt -utf8 ` +
        "-subj /C=DE/DC=example/O=Büro,1/CN=CA -addext keyUsage=critical,keyCertSign",
    );
  }
  const addresses = ["::1", "2001:db8::", "::ffff:192.0.2.1", "192.0.2.2"];
  await cert("create-node", addresses.join());
  await cert("create-client", "shop");
  expect(openssl("verify -x509_strict -CAfile ca.crt node.crt client.shop.crt")).toBe(
    "node.crt: OK\nclient.shop.crt: OK\n",
  );
  const parsed = new X509Certificate(readFileSync(join(cwd, "node.crt")));
  expect(addresses.map((address) => parsed.checkIP(address))).toEqual(addresses);
});

describe("kvctl cert", () => {
  test("creates CA, node and client certificates and prints the next step", async () => {
    const directory = join(scratch(), "certs");
    const dir = ["--dir", directory];
    const caResult = await kvctlInProcess(["cert", "create-ca", ...dir]);
    expect(caResult).toMatchObject({
      code: 0,
      stderr: expect.stringContaining("cert create-node"),
    });
    const nodeResult = await kvctlInProcess(["cert", "create-node", "localhost,127.0.0.1", ...dir]);
    expect(nodeResult).toMatchObject({ code: 0, stderr: expect.stringContaining("kvctl serve") });
    const result = await kvctlInProcess([
      "cert",
      "create-client",
      "ada",
      "--role",
      "admin",
      "--json",
      ...dir,
    ]);
    expect(JSON.parse(result.stdout)).toMatchObject({
      certificate: join(directory, "client.ada.crt"),
      names: "URI:everwrite://client/ada",
      subject: "O=admin, CN=ada",
    });
    const ca = new X509Certificate(readFileSync(join(directory, "ca.crt")));
    for (const stem of ["ca", "node", "client.ada"]) {
      const parsed = new X509Certificate(readFileSync(join(directory, `${stem}.crt`)));
      expect([stem, parsed.checkIssued(ca), parsed.verify(ca.publicKey)]).toEqual([
        stem,
        true,
        true,
      ]);
      expect(statSync(join(directory, `${stem}.key`)).mode & 0o777).toBe(0o600);
    }
    expect(statSync(directory).mode & 0o777).toBe(0o700);
  });

  test("never overwrites files and rejects invalid arguments", async () => {
    const directory = join(scratch(), "certs");
    const dir = ["--dir", directory];
    const code = async (...args: string[]): Promise<unknown> => {
      const { code, stderr } = await kvctlInProcess(["cert", ...args, "--json"]);
      return [code, JSON.parse(stderr).error.code];
    };
    expect(await code("create-node", "localhost", ...dir)).toEqual([2, "FILE"]);
    mkdirSync(directory);
    writeFileSync(join(directory, "ca.key"), "mine");
    expect(await code("create-ca", ...dir)).toEqual([2, "FILE_EXISTS"]);
    expect(readFileSync(join(directory, "ca.key"), "utf8")).toBe("mine");
    expect(await code("create-ca", "--days", "0")).toEqual([2, "USAGE"]);
    expect(await code("create-client", "../ada", ...dir)).toEqual([2, "USAGE"]);
    expect(await code("create-client", "ada", "--role", "root", ...dir)).toEqual([2, "USAGE"]);
    expect(await code("create-nothing")).toEqual([2, "USAGE"]);
  });
});
