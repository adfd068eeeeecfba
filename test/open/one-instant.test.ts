/** A directory shows all of a transaction or none of it, to each opener and through each listener. */
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { open } from "../../src/index.ts";
import { RequestService } from "../../src/server/requests/request-service.ts";
import { startNode } from "../../src/server/server.ts";
import { View } from "../../src/store/reads/view.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { RespClient } from "../server/redis/resp-client.mjs";
import { eventsUntil } from "../support/watch-events.ts";

/** More than two pages of another process. */
const accounts = Array.from({ length: 2_100 }, (_, i) => `account/${String(i).padStart(4, "0")}`);
const [first, last] = [accounts[0]!, accounts.at(-1)!];
const total = 100 * accounts.length;
const sumOf = (values: readonly unknown[]): number =>
  values.reduce<number>((sum, value) => sum + Number(value ?? 0), 0);

async function opened(path: string) {
  const db = await open<number>(path, { node: { partitions: 4 } });
  onTestFinished(() => db.close());
  return db;
}

type Database = Awaited<ReturnType<typeof opened>>;
type Accounts = Pick<Database, "atomic" | "setMany">;

async function openers(): Promise<{ holder: Database; second: Database }> {
  const path = join(scratch(), "data");
  const holder = await opened(path);
  await holder.setMany(accounts.map((key) => [key, 100]));
  return { holder, second: await opened(path) };
}

/** Moves the last account's money to a new key before the first account. */
function move(db: Accounts): Promise<unknown> {
  return db.atomic([
    { type: "delete", key: last },
    { type: "set", key: "account/", value: 50 },
    { type: "increment", key: first, by: 50 },
  ]);
}

/** Delays the first request for a further page until `write` has ended. Returns whether there was one. */
function betweenPages(write: () => Promise<unknown>): () => boolean {
  const { run } = RequestService.prototype;
  let written: Promise<unknown> | undefined;
  const spy = vi.spyOn(RequestService.prototype, "run");
  spy.mockImplementation(function (this: RequestService, request) {
    const { command } = request;
    if (command.kind !== "range" || command.view?.step !== "read") return run.call(this, request);
    written ??= write();
    void written.then(() => run.call(this, request));
  });
  onTestFinished(() => spy.mockRestore());
  return () => written !== undefined;
}

describe.each(["holder", "second"] as const)("the %s opener", (name) => {
  test.each(["scan", "keys"] as const)(
    "%s stays at the instant of its first entry",
    async (call) => {
      const all = await openers();
      const found: (string | number | undefined)[] = [];
      for await (const item of all[name][call]())
        if (found.push(typeof item === "string" ? item : item[1].value) === 1)
          await move(all.holder);
      expect(found).toEqual(call === "keys" ? accounts : accounts.map(() => 100));
    },
  );

  test("a break releases the view of a scan", async () => {
    const db = (await openers())[name];
    const release = vi.spyOn(View.prototype, "release");
    onTestFinished(() => release.mockRestore());
    for await (const _ of db.scan()) break;
    await vi.waitUntil(() => release.mock.calls.length > 0);
    expect(release.mock.contexts[0]).toMatchObject({ isClosed: true, bucket: "main" });
  });
});

test("a second opener's getMany reads one instant, and returns what gets return", async () => {
  const { holder, second } = await openers();
  await holder.expire(first, 3_600_000);
  const keys = [...accounts, "absent", first];
  const gets = await Promise.all([first, "absent"].map((key) => holder.get(key)));
  const hasWritten = betweenPages(() => move(holder));
  const found = await second.getMany(keys);
  expect([hasWritten(), sumOf(found.map(({ value }) => value))]).toEqual([true, total + 100]);
  for (const [index, result] of [found.at(-1)!, found.at(-2)!].entries()) {
    const { value, version, written, expiries } = gets[index]!;
    expect(result).toMatchObject({ value, written, expiries });
    expect(result.version).toBe(version);
  }
});

test("a second opener's getMany follows its earlier writes, and precedes its later ones", async () => {
  const { second } = await openers();
  const [, found] = await Promise.all([
    second.set(first, 1),
    second.getMany(accounts),
    second.set(last, 2),
  ]);
  expect([found[0]!.value, found.at(-1)!.value]).toEqual([1, 100]);
});

test("a second opener's watch becomes ready without a get", async () => {
  const { second } = await openers();
  const run = vi.spyOn(RequestService.prototype, "run");
  onTestFinished(() => run.mockRestore());
  const events = await eventsUntil(second.watch({ prefix: "account/" }), "ready");
  expect(events).toEqual(["reset", ...accounts.map((key) => `put ${key} 100`), "ready"]);
  expect(run.mock.calls.map(([{ command }]) => command.kind)).toEqual(["range", "range", "range"]);
});

describe("a listener", () => {
  async function served() {
    const ports = { listen: "127.0.0.1:0", redis: "127.0.0.1:0" };
    const node = await startNode({ data: join(scratch(), "data"), partitions: 4, ...ports });
    onTestFinished(() => node.close());
    const redis = await RespClient.connect(node.redisUrl!);
    onTestFinished(() => redis.close());
    await redis.call("SET", first, "100");
    const client = await node.client<number>({ valueEncoding: "json", keyEncoding: "utf8" });
    onTestFinished(() => client.close());
    const db = client.bucket<number>("redis0", { valueEncoding: "json" });
    await db.setMany(accounts.map((key) => [key, 100]));
    return { url: `http://${node.address}/v1`, redis, db };
  }

  test("reads an MGET of any size at one instant", async () => {
    const { redis, db } = await served();
    await redis.call("LPUSH", "list", "x");
    const hasWritten = betweenPages(() => move(db));
    const reply = await redis.call("MGET", ...accounts, "list", "absent");
    expect([hasWritten(), reply]).toEqual([true, [...accounts.map(() => "100"), null, null]]);
  });

  test("reads an HTTP batch at one instant, and refuses only its invalid keys", async () => {
    const { url, db } = await served();
    // Each of these values fills a page.
    await db.set("large", "x".repeat(600_000) as never);
    const hasWritten = betweenPages(() => move(db));
    const keys = [first, "k".repeat(2_000), "large", last, "absent"];
    const response = await fetch(`${url}/batch/get?bucket=redis0&valueEncoding=json`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ keys }),
    });
    const { results } = (await response.json()) as { results: object[] };
    expect(hasWritten()).toBe(true);
    expect(results).toMatchObject([
      { status: 200, value: 100 },
      { code: "KEY_TOO_LARGE" },
      { status: 200 },
      { status: 200, value: 100 },
      { status: 404 },
    ]);
  });
});
