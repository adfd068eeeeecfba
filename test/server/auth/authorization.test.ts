/**
 * Tries every combination of role, operation and key prefix over real sockets, and compares the
 * outcome with a model of the documented rules. Refused operations must have no effect.
 */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { Bucket, Client } from "../../../src/client/api.ts";
import { authorizeCommand, type Role } from "../../../src/server/auth/authorization.ts";
import { RequestService } from "../../../src/server/requests/request-service.ts";
import type { RunningNode } from "../../../src/server/server.ts";
import { AuthFixture } from "../auth-fixture.ts";

const cluster = new AuthFixture();
let node: RunningNode;
let root: Client;

const roles: readonly Role[] = ["read", "write", "admin"];
const prefixSets: readonly (readonly string[] | undefined)[] = [
  undefined,
  [":user/"],
  ["carts:user/"],
  [":"],
  [":user/ada", "carts:"],
];
const permissions = new Map<
  string,
  { readonly role: Role; readonly prefixes?: readonly string[] }
>();
for (const role of roles) {
  for (const [i, prefixes] of prefixSets.entries()) {
    // Admin tokens cannot have prefixes.
    if (role === "admin" && prefixes !== undefined) continue;
    permissions.set(`${role}-${i}`, prefixes === undefined ? { role } : { role, prefixes });
  }
}
const tokens = new Map<string, string>();

beforeAll(async () => {
  for (const [name, { role, prefixes }] of permissions) {
    tokens.set(name, cluster.token(name, role, prefixes === undefined ? {} : { prefixes }));
  }
  node = await cluster.start("node", { n: 1, tokenFile: cluster.writeTokens() });
  root = await cluster.connect(node, { token: tokens.get("admin-0") });
});

afterAll(() => cluster.close());

const buckets = ["", "carts", "other"] as const;
const keys = ["user/ada", "user/bob", "user", "admin/x"] as const;

/**
 * Reference model of prefix authorization. Returns true if `prefixes` is undefined, or if an entry
 * matches the bucket and the start of the key.
 */
function isInScope(prefixes: readonly string[] | undefined, bucket: string, key: string): boolean {
  if (prefixes === undefined) return true;
  return prefixes.some((scope) => {
    const [name, prefix = ""] = scope.split(":");
    return name === bucket && key.startsWith(prefix);
  });
}

function bucketOf(client: Client, name: string): Bucket {
  return name === "" ? client : client.bucket(name);
}

async function outcome(attempt: () => Promise<unknown>): Promise<string> {
  try {
    await attempt();
    return "done";
  } catch (error) {
    return (error as { code: string }).code;
  }
}

async function drain(entries: AsyncIterable<unknown>): Promise<void> {
  for await (const _entry of entries);
}

const text = (bytes: Uint8Array | undefined): string | undefined =>
  bytes === undefined ? undefined : new TextDecoder().decode(bytes);

describe.each([...permissions])("%s", (name, { role, prefixes }) => {
  test("allowed operations succeed and forbidden ones change nothing", async () => {
    const client = await cluster.connect(node, { token: tokens.get(name) });
    for (const bucket of buckets) {
      for (const key of keys) {
        const asClient = bucketOf(client, bucket);
        const asAdmin = bucketOf(root, bucket);
        const { context } = await asAdmin.get(key);
        await asAdmin.put(key, "before", { context });
        const isAllowed = isInScope(prefixes, bucket, key);
        const outcomes = {
          get: await outcome(() => asClient.get(key)),
          scan: await outcome(() => drain(asClient.scan({ prefix: key }))),
          count: await outcome(() => asClient.count({ prefix: key })),
          // Write without reading first, so that a refusal can only come from the write.
          put: await outcome(() => asClient.put(key, "after")),
        };
        const mayWrite = isAllowed && role !== "read";
        expect({ bucket, key, ...outcomes }).toEqual({
          bucket,
          key,
          get: isAllowed ? "done" : "FORBIDDEN",
          scan: isAllowed ? "done" : "FORBIDDEN",
          count: isAllowed ? "done" : "FORBIDDEN",
          put: mayWrite ? "done" : "FORBIDDEN",
        });
        const after = await asAdmin.get(key);
        expect(after.values.map(text).sort()).toEqual(mayWrite ? ["after", "before"] : ["before"]);
        const deleted = await outcome(() => asClient.delete(key, { context: after.context }));
        expect(deleted).toBe(mayWrite ? "done" : "FORBIDDEN");
        expect((await asAdmin.get(key)).values.length > 0).toBe(!mayWrite);
      }
    }
  });

  test("privileged commands require the admin role", async () => {
    const client = await cluster.connect(node, { token: tokens.get(name) });
    for (const command of ["status", "ring"]) {
      expect(await outcome(() => client.admin(command))).toBe("done");
    }
    const expected = role === "admin" ? "done" : "FORBIDDEN";
    for (const command of ["hints", "repair", "rotate-context-key"]) {
      expect({ command, is: await outcome(() => client.admin(command)) }).toEqual({
        command,
        is: expected,
      });
    }
    expect(await outcome(() => client.admin("join", {}))).toBe("FORBIDDEN");
    expect(await outcome(() => client.admin("no-such-thing"))).toBe(
      role === "admin" ? "INVALID_ARGUMENT" : "FORBIDDEN",
    );
  });
});

test("a scan wider than the allowed prefix is refused", async () => {
  const scoped = await cluster.connect(node, { token: tokens.get("read-1") });
  expect(await outcome(() => drain(scoped.scan()))).toBe("FORBIDDEN");
  expect(await outcome(() => drain(scoped.scan({ prefix: "user/a" })))).toBe("done");
  expect(await outcome(() => drain(scoped.scan({ prefix: "use" })))).toBe("FORBIDDEN");
});

test("a getMany at one instant is refused if any of its keys is outside the allowed prefix", () => {
  const scope = { bucket: "accounts", prefix: Buffer.from("user/") };
  const principal = { name: "ada", role: "read", scopes: [scope] } as const;
  const lookupOf = (...names: string[]) => {
    const keys = names.map((name) => Buffer.from(name));
    const query = { range: { gte: keys[0]!, lt: keys[0]! }, reverse: false, keysOnly: false };
    const command = { kind: "range", ...scope, ...query, keys, limit: 2, deadlineMs: 0 } as const;
    return authorizeCommand(principal, command)?.code;
  };
  expect([lookupOf("user/a", "user/b"), lookupOf("user/a", "admin")]).toEqual([
    undefined,
    "FORBIDDEN",
  ]);
});

test("a client that is limited to prefixes may not scan in token order, whose pages end at any key", async () => {
  const scope = { bucket: "", prefix: Buffer.from("user/") };
  const caller = { principal: { name: "ada", role: "read", scopes: [scope] }, by: "ada", id: 0 };
  const command = { kind: "scan", ...scope, partition: 0, limit: 1, deadlineMs: 1_000 };
  const requests = new RequestService({ audit() {} });
  const result = await new Promise((answer) =>
    requests.run({ caller, command, concealsNextKey: false, answer }),
  );
  requests.close();
  expect(result).toMatchObject({
    code: "FORBIDDEN",
    message: expect.stringContaining("token order"),
  });
});

test("a refused overwrite does not name the read that precedes it", async () => {
  const name = [...permissions].find(([, { role, prefixes }]) => role === "write" && prefixes)?.[0];
  const scoped = await cluster.connect(node, { token: tokens.get(name ?? "") });
  for (const write of [() => scoped.set("outside", "1"), () => scoped.delete("outside")])
    await expect(write()).rejects.toThrow("do not allow access to this key");
});

test.each([
  ["read", ["done", "FORBIDDEN", "FORBIDDEN"]],
  ["write", ["done", "done", "FORBIDDEN"]],
  ["admin", ["done", "done", "done"]],
])("the role %s may report only the jobs that it can run", async (role, expected) => {
  const client = await cluster.connect(node, { token: tokens.get(`${role}-0`) });
  const outcomes = ["backup-create", "backup-restore", "bucket-drop"].map((job) =>
    outcome(() => client.admin(`audit-${job}`, { job: "1", detail: {} })),
  );
  expect(await Promise.all(outcomes)).toEqual(expected);
});
