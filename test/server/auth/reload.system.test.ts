/**
 * Tests reloading credential files on a running node. If a new file is invalid, the node keeps its
 * previous credentials.
 */
import { createHash } from "node:crypto";
import { rmSync, utimesSync } from "node:fs";
import { connect as connectTls, type TLSSocket } from "node:tls";
import { afterEach, beforeEach, expect, test } from "vitest";
import { createAuthority, validFor } from "../../../bin/certificates/authority.ts";
import { Authenticator } from "../../../src/server/auth/authenticator.ts";
import { silentLog } from "../../../src/server/logging/log.ts";
import type { RunningNode } from "../../../src/server/server.ts";
import { encodeHello, joiningHello } from "../../../src/transport/handshake.ts";
import { AuthFixture } from "../auth-fixture.ts";
import { waitUntilSettled } from "../cluster-fixture.ts";

let cluster: AuthFixture;

beforeEach(() => {
  cluster = new AuthFixture();
});

afterEach(() => cluster.close());

/**
 * Number of `touch` calls. Each call sets the mtime one more second ahead, so that changes are
 * visible at any timestamp resolution.
 */
let ticks = 0;
function touch(...paths: readonly string[]): void {
  ticks += 1;
  for (const path of paths) utimesSync(path, new Date(), new Date(Date.now() + 1000 * ticks));
}

const bearer = (token: string) => ({ headers: { authorization: `Bearer ${token}` } });

function serverFingerprint({ address }: RunningNode): Promise<string> {
  const port = Number(address.split(":")[1]);
  return new Promise((resolve, reject) => {
    const socket: TLSSocket = connectTls({ port, rejectUnauthorized: false }, () => {
      resolve(socket.getPeerCertificate().fingerprint256);
      socket.destroy();
    });
    socket.on("error", reject);
  });
}

test("revoking a token closes only that token's connections", async () => {
  const [ada, bob] = [cluster.token("ada", "write"), cluster.token("bob", "write")];
  const node = await cluster.start("a", { n: 1, tokenFile: cluster.writeTokens() });
  const [adaConnection, bobConnection] = [
    await cluster.tryUpgrade(node, bearer(ada)),
    await cluster.tryUpgrade(node, bearer(bob)),
  ];
  const ended = new Promise<readonly [number, string]>((resolve) => {
    adaConnection.socket.on("close", (code, reason) => resolve([code, reason.toString()]));
  });
  cluster.revoke("ada");
  touch(cluster.path("tokens.json"));
  const startedAt = performance.now();
  expect(await ended).toEqual([1008, expect.stringContaining("AUTH_FAILED")]);
  expect(performance.now() - startedAt).toBeLessThan(5_000);
  expect(bobConnection.socket.readyState).toBe(bobConnection.socket.OPEN);
  expect(await cluster.tryUpgrade(node, bearer(ada))).toMatchObject({ code: "AUTH_FAILED" });
  expect(await cluster.tryUpgrade(node, bearer(bob))).toMatchObject({ status: 101 });
});

test("a role change applies to open connections", async () => {
  const token = cluster.token("ada", "write");
  const node = await cluster.start("a", { n: 1, tokenFile: cluster.writeTokens() });
  const client = await cluster.connect(node, { token });
  const { context } = await client.put("key", "1");
  cluster.revoke("ada");
  const sha256 = createHash("sha256").update(token).digest("hex");
  cluster.addTokenEntry({ name: "ada", sha256, role: "read" });
  node.reload();
  const put = client.put("key", "2", { context });
  await expect(put).rejects.toMatchObject({ code: "FORBIDDEN", applied: "no" });
  expect((await client.get("key")).values).toHaveLength(1);
});

test("an invalid token file is ignored until it is fixed", async () => {
  const token = cluster.token("ada", "write");
  const node = await cluster.start("a", { n: 1, tokenFile: cluster.writeTokens() });
  const bad = ["{", '{"tokens": [{"name": "x"}]}', '{"tokens": [], "tokens": []}'];
  for (const content of bad) {
    cluster.write("tokens.json", content);
    touch(cluster.path("tokens.json"));
    node.reload();
    expect(await cluster.tryUpgrade(node, bearer(token))).toMatchObject({ status: 101 });
  }
  rmSync(cluster.path("tokens.json"));
  node.reload();
  expect(await cluster.tryUpgrade(node, bearer(token))).toMatchObject({ status: 101 });
  cluster.revoke("ada");
  node.reload();
  expect(await cluster.tryUpgrade(node, bearer(token))).toMatchObject({ code: "AUTH_FAILED" });
});

test("a new certificate is served without a restart, and an invalid one is ignored", async () => {
  const node = await cluster.start("a", await cluster.tls());
  const before = await serverFingerprint(node);
  cluster.write("node.crt", "no certificate at all");
  touch(cluster.path("node.crt"));
  node.reload();
  expect(await serverFingerprint(node)).toBe(before);
  const paths = await cluster.tls();
  touch(paths.tlsCert, paths.tlsKey);
  node.reload();
  const after = await serverFingerprint(node);
  expect(after).not.toBe(before);
  // Install a certificate that does not match the private key. The node must keep its previous
  // certificate.
  const [cert] = [cluster.path("node.crt")];
  cluster.write("node.crt", (await cluster.clientTls("x", "read")).cert);
  touch(cert);
  node.reload();
  expect(await serverFingerprint(node)).toBe(after);
});

test("replacing the CA closes and refuses connections with old certificates", async () => {
  const { tlsCa } = cluster;
  const node = await cluster.start("a", { n: 1, ...(await cluster.tls()), tlsCa });
  const tls = await cluster.clientTls("ada", "write");
  const upgrade = await cluster.tryUpgrade(node, { tls });
  expect(upgrade.status).toBe(101);
  const ended = new Promise((resolve) => upgrade.socket.on("close", resolve));
  cluster.write("ca.crt", (await createAuthority(validFor(1))).certificate);
  touch(tlsCa);
  node.reload();
  expect(await ended).toBe(1008);
  expect(await cluster.tryUpgrade(node, { tls })).toMatchObject({ code: "AUTH_FAILED" });
});

test("the peer secret can be rotated one node at a time without downtime", async () => {
  const [old, next] = ["o".repeat(40), "n".repeat(40)];
  const secrets = { a: cluster.secret("sa", old), b: cluster.secret("sb", old) };
  const first = await cluster.start("a", { peerSecretFile: secrets.a });
  const join = [first.address];
  const second = await cluster.start("b", { join, peerSecretFile: secrets.b });
  const client = await cluster.connect(first);
  const live = async (): Promise<number> => {
    const status = (await client.admin("status")) as { nodes: { live: boolean }[] };
    return status.nodes.filter((node) => node.live).length;
  };
  await expect.poll(live).toBe(2);
  const steps = [
    [first, "sa", `${old}\n${next}`],
    [second, "sb", `${next}\n${old}`],
    [first, "sa", next],
    [second, "sb", next],
  ] as const;
  for (const [node, name, content] of steps) {
    cluster.secret(name, content);
    touch(cluster.path(name));
    node.reload();
    await expect.poll(live).toBe(2);
    expect((await client.put("key", content, { w: 2 })).acks).toBe(2);
  }
});

test("a removed secret is invalid for new and existing connections", () => {
  const [old, next] = ["o".repeat(40), "n".repeat(40)];
  const peerSecretFile = cluster.secret("s", old);
  const deps = { log: silentLog, now: Date.now };
  const auth = new Authenticator({ peerSecretFile }, deps);
  const other = new Authenticator({ peerSecretFile: cluster.secret("t", old) }, deps);
  cluster.defer(() => auth.files.close());
  cluster.defer(() => other.files.close());
  const claims = encodeHello(joiningHello(Date.now()));
  const request = () => ({
    headers: other.prove(claims, 0).headers,
    remote: "x",
    presented: undefined,
  });
  const result = auth.authenticatePeer(request(), claims);
  if (result.kind === "refused") return expect.unreachable(result.message);
  const steps = [
    [old, true],
    [`${next}\n${old}`, true],
    [next, false],
  ] as const;
  for (const [content, isAccepted] of steps) {
    cluster.secret("s", content);
    touch(peerSecretFile);
    auth.files.reloadChanged();
    expect(auth.isPeerCredentialValid(result.credential)).toBe(isAccepted);
    expect(auth.authenticatePeer(request(), claims).kind).toBe(isAccepted ? "proved" : "refused");
  }
});

test("peers stay connected after the last admin token is revoked", async () => {
  const token = cluster.token("eve", "write");
  const adminToken = cluster.token("ada", "admin");
  const tokenFile = cluster.writeTokens();
  const first = await cluster.start("a", { tokenFile });
  const second = await cluster.start("b", { join: [first.address], tokenFile });
  const client = await cluster.connect(first, { token });
  const write = async (): Promise<number> => (await client.put("key", "value", { w: 2 })).acks;
  await waitUntilSettled([first, second], { token: adminToken });
  cluster.revoke("ada");
  touch(tokenFile);
  for (const node of [first, second]) node.reload();
  for (let i = 0; i < 5; i++) expect(await write()).toBe(2);
  const third = await cluster.start("c", { join: [first.address], tokenFile }).catch(String);
  expect(third).toContain("must prove");
});
