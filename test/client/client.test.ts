/** Tests the client API against a scripted fake node. */
import { afterEach, describe, expect, test, vi } from "vitest";
import type { Client, ConnectOptions } from "../../src/client/api.ts";
import { connect } from "../../src/client/client.ts";
import type { Command, Result } from "../../src/protocol/commands.ts";
import { FakeNode, found, page, refusal, stored, text } from "./fake-node.ts";

const closers: (() => unknown)[] = [];

afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

async function connectToFakeNode(
  options?: ConnectOptions,
): Promise<{ node: FakeNode; client: Client }> {
  const node = await FakeNode.open();
  closers.push(() => node.close());
  const client = await connect(node.address, options);
  closers.push(() => client.close());
  return { node, client };
}

function commandKinds({ commands }: FakeNode): readonly string[] {
  return commands.map(({ kind }) => kind);
}

describe("read results", () => {
  test("value is undefined for an absent key and throws CONFLICT for siblings", async () => {
    const { node, client } = await connectToFakeNode();
    node.answer = () => found();
    expect((await client.get("key")).value).toBe(undefined);
    node.answer = () => found("one");
    expect(text((await client.get("key")).value)).toBe("one");
    node.answer = () => found("one", "two");
    const both = await client.get("key");
    expect(both.values.map(text)).toEqual(["one", "two"]);
    expect(() => both.value).toThrow(expect.objectContaining({ code: "CONFLICT", applied: "no" }));
  });

  test("the resolve option merges siblings and leaves values unchanged", async () => {
    const { node, client } = await connectToFakeNode();
    node.answer = () => found("b", "a");
    const resolve = (values: Uint8Array[]) => Buffer.concat(values.sort(Buffer.compare));
    const both = await client.get("key", { resolve });
    expect([text(both.value), both.values.map(text)]).toEqual(["ab", ["b", "a"]]);
    const [many] = await client.getMany(["key"], { resolve: () => "text too" });
    expect(text(many?.value)).toBe("text too");
    await expect(client.get("key", { resolve: () => 7 as never })).rejects.toThrow(TypeError);
    const thrown = new Error("cannot");
    const fail = (): never => {
      throw thrown;
    };
    await expect(client.get("key", { resolve: fail })).rejects.toBe(thrown);
    node.answer = () => found("alone");
    expect(text((await client.get("key", { resolve: fail })).value)).toBe("alone");
    expect(commandKinds(node)).not.toContain("put");
  });

  test("an unexpected or malformed reply fails with INTERNAL", async () => {
    const { node, client } = await connectToFakeNode();
    node.answer = () => stored;
    await expect(client.get("key")).rejects.toMatchObject({ code: "INTERNAL" });
    await expect(client.admin("status")).rejects.toMatchObject({ code: "INTERNAL" });
    node.answer = () => ({ kind: "answer", json: "{" });
    await expect(client.admin("status")).rejects.toMatchObject({ code: "INTERNAL" });
  });
});

describe("arguments", () => {
  test("Buffers are copied before the call returns", async () => {
    const { node, client } = await connectToFakeNode();
    const [key, value] = [Buffer.from("key"), Buffer.from("value")];
    node.answer = () => refusal("OVERLOADED", { retryAfterMs: 10 });
    const put = client.put(key, value);
    await expect.poll(() => node.requests.length).toBeGreaterThan(0);
    key.fill(0);
    value.fill(0);
    node.answer = () => stored;
    await put;
    const last = node.commands.at(-1) as Command & { kind: "put" };
    expect([text(last.key.bytes), text(last.value)]).toEqual(["key", "value"]);
  });

  test("unknown options are rejected", async () => {
    const { node, client } = await connectToFakeNode();
    const untyped = (options: object) => options as never;
    const refused = expect.objectContaining({
      code: "INVALID_ARGUMENT",
      message: expect.stringMatching(/ has no option start; valid options: .*timeoutMs/),
    });
    expect(() => client.scan(untyped({ start: "a" }))).toThrow(refused);
    for (const target of [client, client.session()]) {
      const options = untyped({ start: 1 });
      await expect(target.get("a", options)).rejects.toEqual(refused);
      await expect(target.getMany([], options)).rejects.toEqual(refused);
      await expect(target.put("a", "b", options)).rejects.toEqual(refused);
      await expect(target.delete("a", options)).rejects.toEqual(refused);
      await expect(target.update("a", () => "b", options)).rejects.toEqual(refused);
    }
    await expect(client.buckets(untyped({ start: 1 }))).rejects.toEqual(refused);
    expect(node.commands).toEqual([]);
  });

  test("options reach the node unchanged", async () => {
    const { node, client } = await connectToFakeNode();
    await client.get("key", { r: 1, strict: true, trace: true });
    await client.bucket("carts").put("key", "v", { w: 3, ttlMs: 1500 });
    expect(node.commands).toMatchObject([
      { kind: "get", r: 1, strict: true, trace: true, key: { bucket: "" } },
      { kind: "put", w: 3, ttlMs: 1500, strict: false, key: { bucket: "carts" } },
    ]);
  });

  test("invalid arguments are rejected before anything is sent", async () => {
    const { node, client } = await connectToFakeNode();
    const refused: readonly [Promise<unknown>, string][] = [
      [client.get(""), "KEY_EMPTY"],
      [client.get("key", { r: 1e300 }), "QUORUM_INVALID"],
      [client.put("key", "v", { w: 0 }), "QUORUM_INVALID"],
      [client.put("key", "v", { ttlMs: 0 }), "TTL_INVALID"],
      [client.delete("key", { timeoutMs: "100" as never }), "DEADLINE_INVALID"],
      [client.update("", () => "v"), "KEY_EMPTY"],
      [client.getMany(["key", ""]), "KEY_EMPTY"],
      [client.admin("status", { long: "x".repeat(1 << 20) }), "INVALID_ARGUMENT"],
    ];
    for (const [call, code] of refused) {
      await expect(call).rejects.toMatchObject({ code, applied: "no" });
    }
    await expect(client.getMany(undefined as never)).rejects.toThrow(TypeError);
    await expect(client.get("key", { signal: {} as never })).rejects.toThrow(TypeError);
    expect(() => client.scan({ limit: -1 })).toThrow("limit");
    expect(node.requests).toEqual([]);
  });
});

describe("one deadline covers", () => {
  test("the read and the write of an update", async () => {
    const { node, client } = await connectToFakeNode();
    node.answer = () => "silence";
    const outcome = client
      .update("key", () => "new", { timeoutMs: 60_000 })
      .catch((error: unknown) => error);
    await expect.poll(() => node.requests.length).toBe(1);
    const now = performance.now.bind(performance);
    const later = vi.spyOn(performance, "now").mockImplementation(() => now() + 20_000);
    const request = node.requests[0]?.request ?? 0;
    node.broadcast({ kind: "result", request, result: found("value"), signedContext: undefined });
    await expect.poll(() => node.commands.at(-1)?.kind).toBe("put");
    later.mockImplementation(() => now() + 60_000);
    const error = await outcome;
    later.mockRestore();
    expect(error).toMatchObject({ code: "WRITE_TIMEOUT", applied: "maybe" });
    expect(node.commands.at(-1)?.deadlineMs).toBeLessThanOrEqual(40_000);
  });

  test("a getMany with more keys than requestsMax", async () => {
    const { node, client } = await connectToFakeNode({ requestsMax: 300 });
    const keys = Array.from({ length: 600 }, (_, i) => `key ${i}`);
    node.answer = (command) => found(command.kind === "get" ? text(command.key.bytes) : "");
    const values = (await client.getMany(keys)).map(({ value }) => text(value));
    expect(values).toEqual(keys);
    expect(await client.getMany([])).toEqual([]);
    node.answer = () => "silence";
    const started = performance.now();
    await expect(client.getMany(keys, { timeoutMs: 100 })).rejects.toMatchObject({
      code: "READ_TIMEOUT",
    });
    expect(performance.now() - started).toBeLessThan(400);
  });
});

describe("update", () => {
  test("passes the result of the resolve option to merge", async () => {
    const { node, client } = await connectToFakeNode();
    const reads = [found("a", "b"), found("ab!")];
    node.answer = ({ kind }) => (kind === "get" ? (reads.shift() ?? found()) : stored);
    const merge = (values: Uint8Array[]) => `${values.map(text).join(" and ")}!`;
    await client.update("key", merge, { resolve: (values) => values.map(text).join("") });
    const value = new Uint8Array(Buffer.from("ab!"));
    expect(node.commands).toMatchObject([{ kind: "get" }, { kind: "put", value }, { kind: "get" }]);
  });

  test("repeats until no concurrent sibling remains", async () => {
    const { node, client } = await connectToFakeNode();
    const reads = [found("a"), found("a+", "rival"), found("a++rival")];
    node.answer = ({ kind }) => (kind === "get" ? (reads.shift() ?? found()) : stored);
    const merged: string[][] = [];
    await client.update("key", (values) => {
      merged.push(values.map(text));
      return values.map(text).join("+");
    });
    expect(merged).toEqual([["a"], ["a+", "rival"]]);
    expect(commandKinds(node)).toEqual(["get", "put", "get", "put", "get"]);
  });

  test("fails with CONFLICT and applied: yes after 16 rounds", async () => {
    const { node, client } = await connectToFakeNode();
    node.answer = ({ kind }) => (kind === "get" ? found("a", "b") : stored);
    await expect(client.update("key", () => "merged")).rejects.toMatchObject({
      code: "CONFLICT",
      applied: "yes",
    });
    expect(commandKinds(node).filter((kind) => kind === "put").length).toBe(16);
  });

  test("reports applied: yes if the read after the write times out", async () => {
    const { node, client } = await connectToFakeNode();
    let reads = 0;
    node.answer = ({ kind }) => (kind === "put" ? stored : reads++ === 0 ? found() : "silence");
    const call = client.update("key", () => "merged", { timeoutMs: 150 });
    await expect(call).rejects.toMatchObject({ code: "READ_TIMEOUT", applied: "yes" });
  });

  test("writes nothing if merge throws", async () => {
    const { node, client } = await connectToFakeNode();
    const thrown = new Error("cannot");
    const merge = (): never => {
      throw thrown;
    };
    await expect(client.update("key", merge)).rejects.toBe(thrown);
    expect(commandKinds(node)).toEqual(["get"]);
  });
});

describe("a scan", () => {
  test("stops at the limit, and requests only one more key", async () => {
    const { node, client } = await connectToFakeNode();
    const pages = [page("", ["a", "b", "c"], "c"), page("", ["d", "e"], "e")];
    node.answer = () => pages.shift()!;
    expect((await client.keys({ limit: 4 }).toArray()).map(text)).toEqual(["a", "b", "c", "d"]);
    for await (const _ of client.scan({ limit: 0 })) expect.unreachable();
    expect(node.commands).toMatchObject([{ limit: 5 }, { limit: 2 }]);
  });

  test("sends the bucket and a copy of the prefix", async () => {
    const { node, client } = await connectToFakeNode();
    const prefix = Buffer.from("user:");
    const scan = client.bucket("people").scan({ prefix });
    prefix.fill(0);
    for await (const _ of scan) expect.unreachable();
    const gte = new Uint8Array(Buffer.from("user:"));
    expect(node.commands).toMatchObject([{ bucket: "people", range: { gte } }]);
  });

  test("retries a page after a disconnect", async () => {
    const { node, client } = await connectToFakeNode();
    let cuts = 0;
    node.answer = () => (cuts++ < 2 ? "cut" : page("", ["k"]));
    expect((await client.keys().toArray()).map(text)).toEqual(["k"]);
  });
});

describe("an export of all buckets in token order", () => {
  const options = { allBuckets: true, snapshot: false } as const;
  /** A reply to `scanned-buckets` without a list of buckets makes the client read partitions. */
  const noBucketList: Result = { kind: "answer", json: JSON.stringify({ n: 3 }) };

  test.each([1, 2, 3])(
    "reads every page of every partition with requestsMax %i",
    async (requestsMax) => {
      const { node, client } = await connectToFakeNode({ requestsMax });
      node.answer = (command) => {
        if (command.name === "scanned-buckets") return noBucketList;
        return JSON.parse(command.arguments).after ? page("", ["b"]) : page("", ["a"], "a");
      };
      const entries = await Array.fromAsync(client.exportEntries(options));
      expect(entries.map(({ key }) => text(key)).join("")).toBe("abababab");
    },
  );

  test("prefetches partitions and reports their errors in scan order", async () => {
    const { node, client } = await connectToFakeNode();
    node.answer = ({ name }) => (name === "scanned-buckets" ? noBucketList : "silence");
    const entries = client.exportEntries({ ...options, timeoutMs: 5_000 });
    const first = entries.next();
    const scans = () => node.requests.filter(({ command }) => command.name === "scan-buckets");
    await expect.poll(() => scans().length).toBe(4);
    const reply = (at: number, result: Result): void => {
      const { request } = scans()[at];
      node.broadcast({ kind: "result", request, result, signedContext: undefined });
    };
    reply(1, refusal("FORBIDDEN"));
    reply(0, page("", ["a"]));
    expect(text((await first).value.key)).toBe("a");
    await expect(entries.next()).rejects.toMatchObject({ code: "FORBIDDEN" });
  });
});
