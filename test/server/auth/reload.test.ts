/** Reloading credential files on a running node. Invalid files leave the old ones in effect. */
import { createHash } from "node:crypto";
import { rmSync, utimesSync } from "node:fs";
import { connect as connectTls, type TLSSocket } from "node:tls";
import { afterEach, beforeEach, expect, test } from "vitest";
import { createAuthority, validFor } from "../../../bin/lib/certificates/authority.ts";
import { Authenticator } from "../../../src/server/auth/authenticator.ts";
import { silentLog } from "../../../src/server/logging/log.ts";
import type { RunningNode } from "../../../src/server/server.ts";
import { encodeHello, joiningHello } from "../../../src/transport/handshake.ts";
import { ClosedWorld } from "../closed-world.ts";

let world: ClosedWorld;

beforeEach(() => {
  world = new ClosedWorld();
});

afterEach(() => world.close());

/** Gives each change a distinct mtime, regardless of the file system's time resolution. */
let ticks = 0;
function touch(...paths: readonly string[]): void {
  ticks += 1;
  for (const path of paths) utimesSync(path, new Date(), new Date(Date.now() + 1000 * ticks));
}

const bearer = (token: string) => ({ headers: { authorization: `Bearer ${token}` } });

function shownBy({ address }: RunningNode): Promise<string> {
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
  const [ada, bob] = [world.token("ada", "write"), world.token("bob", "write")];
  const node = await world.start("a", { n: 1, tokenFile: world.writeTokens() });
  const [adas, bobs] = [await world.knock(node, bearer(ada)), await world.knock(node, bearer(bob))];
  const ended = new Promise<readonly [number, string]>((resolve) => {
    adas.socket.on("close", (code, reason) => resolve([code, reason.toString()]));
  });
  world.revoke("ada");
  touch(world.path("tokens.json"));
  const began = performance.now();
  expect(await ended).toEqual([1008, expect.stringContaining("AUTH_FAILED")]);
  expect(performance.now() - began).toBeLessThan(5_000);
  expect(bobs.socket.readyState).toBe(bobs.socket.OPEN);
  expect(await world.knock(node, bearer(ada))).toMatchObject({ code: "AUTH_FAILED" });
  expect(await world.knock(node, bearer(bob))).toMatchObject({ status: 101 });
});

test("a role change applies to open connections", async () => {
  const token = world.token("ada", "write");
  const node = await world.start("a", { n: 1, tokenFile: world.writeTokens() });
  const client = await world.connect(node, { token });
  const { context } = await client.put("key", "1");
  world.revoke("ada");
  const sha256 = createHash("sha256").update(token).digest("hex");
  world.ruling({ name: "ada", sha256, role: "read" });
  node.reload();
  const put = client.put("key", "2", { context });
  await expect(put).rejects.toMatchObject({ code: "FORBIDDEN", applied: "no" });
  expect((await client.get("key")).values).toHaveLength(1);
});

test("an invalid token file is ignored until it is fixed", async () => {
  const token = world.token("ada", "write");
  const node = await world.start("a", { n: 1, tokenFile: world.writeTokens() });
  const bad = ["{", '{"tokens": [{"name": "x"}]}', '{"tokens": [], "tokens": []}'];
  for (const content of bad) {
    world.write("tokens.json", content);
    touch(world.path("tokens.json"));
    node.reload();
    expect(await world.knock(node, bearer(token))).toMatchObject({ status: 101 });
  }
  rmSync(world.path("tokens.json"));
  node.reload();
  expect(await world.knock(node, bearer(token))).toMatchObject({ status: 101 });
  world.revoke("ada");
  node.reload();
  expect(await world.knock(node, bearer(token))).toMatchObject({ code: "AUTH_FAILED" });
});

test("a new certificate is served without a restart, and an invalid one is ignored", async () => {
  const node = await world.start("a", world.tls());
  const before = await shownBy(node);
  world.write("node.crt", "no certificate at all");
  touch(world.path("node.crt"));
  node.reload();
  expect(await shownBy(node)).toBe(before);
  const paths = world.tls();
  touch(paths.tlsCert, paths.tlsKey);
  node.reload();
  const after = await shownBy(node);
  expect(after).not.toBe(before);
  // This certificate does not match the private key.
  const [cert] = [world.path("node.crt")];
  world.write("node.crt", world.clientTls("x", "read").cert);
  touch(cert);
  node.reload();
  expect(await shownBy(node)).toBe(after);
});

test("replacing the CA closes and refuses connections with old certificates", async () => {
  const { tlsCa } = world;
  const node = await world.start("a", { n: 1, ...world.tls(), tlsCa });
  const tls = world.clientTls("ada", "write");
  const knocked = await world.knock(node, { tls });
  expect(knocked.status).toBe(101);
  const ended = new Promise((resolve) => knocked.socket.on("close", resolve));
  world.write("ca.crt", createAuthority(validFor(1)).certificate);
  touch(tlsCa);
  node.reload();
  expect(await ended).toBe(1008);
  expect(await world.knock(node, { tls })).toMatchObject({ code: "AUTH_FAILED" });
});

test("the peer secret can be rotated one node at a time without downtime", async () => {
  const [old, next] = ["o".repeat(40), "n".repeat(40)];
  const secrets = { a: world.secret("sa", old), b: world.secret("sb", old) };
  const first = await world.start("a", { peerSecretFile: secrets.a });
  const join = [first.address];
  const second = await world.start("b", { join, peerSecretFile: secrets.b });
  const client = await world.connect(first);
  const live = async (): Promise<number> => {
    const status = (await client.admin("status")) as { nodes: { live: boolean }[] };
    return status.nodes.filter((node) => node.live).length;
  };
  await expect.poll(live, { timeout: 120_000 }).toBe(2);
  const steps = [
    [first, "sa", `${old}\n${next}`],
    [second, "sb", `${next}\n${old}`],
    [first, "sa", next],
    [second, "sb", next],
  ] as const;
  for (const [node, name, content] of steps) {
    world.secret(name, content);
    touch(world.path(name));
    node.reload();
    await expect.poll(live, { timeout: 120_000 }).toBe(2);
    expect((await client.put("key", content, { w: 2 })).acks).toBe(2);
  }
});

test("a removed secret is invalid for new and existing connections", () => {
  const [old, next] = ["o".repeat(40), "n".repeat(40)];
  const peerSecretFile = world.secret("s", old);
  const parts = { log: silentLog, now: Date.now };
  const gate = new Authenticator({ peerSecretFile }, parts);
  const other = new Authenticator({ peerSecretFile: world.secret("t", old) }, parts);
  world.later(() => gate.close());
  world.later(() => other.close());
  const claims = encodeHello(joiningHello(Date.now()));
  const knock = () => ({
    headers: other.prove(claims, 0).headers,
    remote: "x",
    presented: undefined,
  });
  const verdict = gate.authenticatePeer(knock(), claims);
  if (verdict.kind === "refused") return expect.unreachable(verdict.message);
  const steps = [
    [old, true],
    [`${next}\n${old}`, true],
    [next, false],
  ] as const;
  for (const [content, isTaken] of steps) {
    world.secret("s", content);
    touch(peerSecretFile);
    gate.reload();
    expect(gate.isPeerCredentialValid(verdict.credential)).toBe(isTaken);
    expect(gate.authenticatePeer(knock(), claims).kind).toBe(isTaken ? "proved" : "refused");
  }
});

test("peers stay connected after the last admin token is revoked", async () => {
  const token = world.token("eve", "write");
  world.token("ada", "admin");
  const tokenFile = world.writeTokens();
  const first = await world.start("a", { tokenFile });
  const second = await world.start("b", { join: [first.address], tokenFile });
  const client = await world.connect(first, { token });
  const write = async (): Promise<number> => (await client.put("key", "value", { w: 2 })).acks;
  await expect.poll(() => write().catch(() => 0), { timeout: 120_000 }).toBe(2);
  world.revoke("ada");
  touch(tokenFile);
  for (const node of [first, second]) node.reload();
  for (let i = 0; i < 5; i++) expect(await write()).toBe(2);
  const third = await world.start("c", { join: [first.address], tokenFile }).catch(String);
  expect(third).toContain("must prove");
});
