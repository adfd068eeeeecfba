/** Tests `kvctl token`: output, token file contents and authentication against a node. */
import { createHash } from "node:crypto";
import { chmodSync, existsSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parseTokens } from "../../src/server/auth/tokens.ts";
import { serve } from "../support/kvctl-process.mjs";
import { kvctlInProcess, scratch } from "./run-kvctl.ts";

interface TokenFile {
  readonly tokens: readonly { readonly name: string; readonly sha256: string }[];
}

function readTokenFile(path: string): TokenFile {
  return JSON.parse(readFileSync(path, "utf8")) as TokenFile;
}

const run = (path: string, ...args: string[]) =>
  kvctlInProcess(["token", ...args, "--token-file", path]);

test("create prints the token and stores only its hash, with mode 0600", async () => {
  const path = join(scratch(), "tokens.json");
  const created = await run(
    path,
    "create",
    "--role",
    "write",
    "--name",
    "ada",
    "--prefix",
    ":cart/",
  );
  expect(created).toMatchObject({ code: 0, stdout: expect.stringMatching(/^[\w-]{43}\n$/) });
  const token = created.stdout.trim();
  const text = readFileSync(path, "utf8");
  expect(text).not.toContain(token);
  expect(created.stderr).not.toContain(token);
  expect(statSync(path).mode & 0o777).toBe(0o600);
  const sha256 = createHash("sha256").update(token).digest("hex");
  expect(readTokenFile(path).tokens).toEqual([
    { name: "ada", sha256, role: "write", prefixes: [":cart/"] },
  ]);
  expect(parseTokens(text, path).find(token)).toMatchObject({ name: "ada", role: "write" });
});

test("tokens can be added, listed and revoked individually", async () => {
  const path = join(scratch(), "tokens.json");
  await run(path, "create", "--role", "read", "--name", "a", "--expires", "90d");
  await run(path, "create", "--role", "admin");
  const listed = await run(path, "list", "--json");
  const { tokens } = JSON.parse(listed.stdout) as { tokens: { name: string; role: string }[] };
  expect(tokens.map(({ role }) => role)).toEqual(["read", "admin"]);
  expect((await run(path, "list")).stdout).toMatch(/^name +role +prefixes +expires/);
  expect(await run(path, "revoke", "a")).toMatchObject({ code: 0 });
  expect(readTokenFile(path).tokens.map(({ name }) => name)).toEqual([tokens[1]?.name]);
  expect(await run(path, "revoke", "a")).toMatchObject({ code: 3 });
});

test.each([["list"], ["revoke", "a"], ["create", "--role", "read"]])(
  "token %s of an invalid file says which file it expects",
  async (...args) => {
    const path = join(scratch(), "ada.token");
    writeFileSync(path, "a-client-token\n", { mode: 0o600 });
    const { code, stderr } = await run(path, ...args);
    expect([code, stderr]).toEqual([2, expect.stringContaining("JSON file of hashes")]);
    expect(stderr).not.toContain("serve");
  },
);

describe("rejected commands leave the token file unchanged", () => {
  test.each([
    [["create"], 2, /missing or invalid --role/],
    [["create", "--role", "root"], 2, /missing or invalid --role/],
    [["create", "--role", "read", "--name", "a b"], 2, /name must be/],
    [
      ["create", "--role", "read", "--name", "taken"],
      2,
      /already has a token named taken.*\nhint: .*--name/,
    ],
    [["create", "--role", "read", "--prefix", "cart"], 2, /BUCKET:PREFIX/],
    [["create", "--role", "admin", "--prefix", ":a"], 2, /admin role cannot be limited/],
    [["create", "--role", "read", "--expires", "soon"], 2, /soon/],
    [["create", "--role", "read", "--expires", "2020-01-31"], 2, /is in the past/],
    [["revoke"], 2, /missing token name/],
    [["shred"], 2, /unknown token action "shred"/],
  ])("%j", async (args, code, message) => {
    const path = join(scratch(), "tokens.json");
    await run(path, "create", "--role", "read", "--name", "taken");
    const before = readFileSync(path, "utf8");
    const result = await run(path, ...args);
    expect(result).toMatchObject({ code, stdout: "", stderr: expect.stringMatching(message) });
    expect(readFileSync(path, "utf8")).toBe(before);
  });

  test("a duplicate name does not create the --out file", async () => {
    const [path, out] = [join(scratch(), "tokens.json"), join(scratch(), "ada")];
    const create = (name: string) =>
      run(path, "create", "--role", "read", "--name", name, "--out", out);
    await run(path, "create", "--role", "read", "--name", "taken");
    expect(await create("taken")).toMatchObject({ code: 2, stdout: "" });
    expect(existsSync(out)).toBe(false);
    expect(await create("ada")).toMatchObject({ code: 0 });
  });

  test("a world-readable or malformed token file is rejected", async () => {
    const path = join(scratch(), "tokens.json");
    writeFileSync(path, '{"tokens": []}');
    chmodSync(path, 0o644);
    const open = await run(path, "create", "--role", "read");
    expect(open).toMatchObject({ code: 2, stderr: expect.stringContaining("chmod 600") });
    writeFileSync(path, '{"tokens": [], "tokens": []}');
    chmodSync(path, 0o600);
    const twice = await run(path, "create", "--role", "read");
    expect(twice).toMatchObject({ code: 2, stderr: expect.stringContaining("twice") });
  });
});

test("token secret writes 32 bytes with mode 0600 and never overwrites", async () => {
  const path = join(scratch(), "peer.secret");
  expect(await kvctlInProcess(["token", "secret", path])).toMatchObject({ code: 0 });
  expect(statSync(path).mode & 0o777).toBe(0o600);
  expect(readFileSync(path, "utf8")).toMatch(/^[\w-]{43}\n$/);
  expect(await kvctlInProcess(["token", "secret", path])).toMatchObject({ code: 2 });
});

test("a node accepts a token until it is revoked, and never logs secrets", async () => {
  const directory = scratch();
  const [tokens, tokenPath, value] = [
    join(directory, "t.json"),
    join(directory, "ada"),
    "v4lu3-c4n4ry",
  ];
  const secret = join(directory, "peer.secret");
  await kvctlInProcess(["token", "secret", secret]);
  await run(tokens, "create", "--role", "write", "--name", "ada", "--out", tokenPath);
  await run(tokens, "create", "--role", "admin", "--name", "root", "--out", `${tokenPath}.root`);
  const node = await serve([
    ...["--data", join(directory, "n1"), "--listen", "127.0.0.1:0", "--n", "1"],
    ...["--token-file", tokens, "--peer-secret-file", secret, "--log-level", "debug"],
  ]);
  try {
    const as = (token: string, ...args: string[]) =>
      kvctlInProcess(["-e", node.address, "--token-file", token, ...args]);
    expect(await as(tokenPath, "put", "k3y-c4n4ry", value)).toMatchObject({ code: 0 });
    expect(await as(tokenPath, "get", "k3y-c4n4ry")).toMatchObject({ code: 0, stdout: value });
    expect(await as(tokenPath, "repair")).toMatchObject({ code: 8 });
    expect(await as(`${tokenPath}.root`, "repair")).toMatchObject({ code: 0 });
    const anonymous = await kvctlInProcess([
      "-e",
      node.address,
      "get",
      "k3y-c4n4ry",
      "--timeout",
      "2s",
    ]);
    expect(anonymous).toMatchObject({ code: 8, stdout: "" });
    await run(tokens, "revoke", "ada");
    node.child.kill("SIGHUP");
    await expect.poll(async () => (await as(tokenPath, "get", "k3y-c4n4ry")).code).toBe(8);
    const log = node.stderr;
    const audited = log.split("\n").filter((line) => line.includes('"audit":true'));
    const lines = audited.map((line) => JSON.parse(line) as Record<string, unknown>);
    expect(lines).toContainEqual(
      expect.objectContaining({
        event: "command.refused",
        by: expect.stringContaining("token ada"),
        act: "repair",
      }),
    );
    expect(lines).toContainEqual(
      expect.objectContaining({
        event: "command.done",
        by: expect.stringContaining("token root"),
        outcome: "ok",
      }),
    );
    expect(lines).toContainEqual(
      expect.objectContaining({ event: "auth.refused", code: "AUTH_REQUIRED" }),
    );
    for (const name of readdirSync(join(directory, "n1"))) {
      expect([name, statSync(join(directory, "n1", name)).mode & 0o077]).toEqual([name, 0]);
    }
    const secrets = [tokenPath, `${tokenPath}.root`, secret].map((path) =>
      readFileSync(path, "utf8").trim(),
    );
    for (const canary of [...secrets, value, "k3y-c4n4ry"]) expect(log).not.toContain(canary);
  } finally {
    await node.end("SIGKILL");
  }
});
