/** Runs examples/team-chat on a directory, against the built package. */
import { execFile } from "node:child_process";
import { globSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { teamChat } from "../../examples/team-chat/chat.ts";
import { type Database, open } from "../../src/index.ts";
import { root } from "../support/root.ts";
import { timeouts } from "../support/timeouts.mjs";
import { waitFor } from "../support/wait-for.mjs";

const example = join(root, "examples/team-chat");
let directory: string;
let db: Database;
let chat: ReturnType<typeof teamChat>;
let ada: string;

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), "everwrite-team-chat-"));
  db = await open(directory);
  chat = teamChat(db);
  ada = await chat.signUp("Ada", "ada@example.com");
});

afterAll(async () => {
  await db.close();
  rmSync(directory, { recursive: true });
});

test("the program has fewer than 120 lines", () => {
  const sources = globSync("*", { cwd: example }).map((file) => readFileSync(join(example, file)));
  expect(sources.length).toBeGreaterThan(0);
  expect(sources.join("").match(/\n/g)!.length).toBeLessThan(120);
});

test("one of several concurrent sign-ups gets an address", async () => {
  const addresses = ["grace@example.com", "Grace@example.com", "GRACE@example.com"];
  const results = await Promise.allSettled(addresses.map((email) => chat.signUp("Grace", email)));
  const refusals = results.flatMap((one) => (one.status === "rejected" ? one.reason.message : []));
  expect(refusals).toEqual(["grace@example.com is taken", "grace@example.com is taken"]);
});

test("a command uses the location in its first argument", async () => {
  const args = [join(example, "app.ts"), directory, "post", ada, "commands", "hello"];
  const { stdout } = await promisify(execFile)(process.execPath, args, {
    timeout: timeouts.waitMs,
  });
  expect(await chat.read(ada, "commands")).toEqual([
    { number: 1, id: stdout.trim(), author: ada, text: "hello" },
  ]);
});

test("a read resets the unread count of its channel only", async () => {
  await Promise.all(["a", "a", "a/b"].map((channel) => chat.post(ada, channel, "hello")));
  expect(await chat.unread(ada, "a")).toBe(2);
  await chat.read(ada, "a");
  expect([await chat.unread(ada, "a"), await chat.unread(ada, "a/b")]).toEqual([0, 1]);
});

test("a late reaction does not recreate a deleted message", async () => {
  const [kept, deleted] = [await chat.post(ada, "tea", "one"), await chat.post(ada, "tea", "two")];
  await chat.delete(deleted);
  await chat.react(ada, kept, "👍");
  await expect(chat.react(ada, deleted, "👍")).rejects.toMatchObject({
    code: "PRECONDITION_FAILED",
  });
  expect(await chat.read(ada, "tea")).toEqual([
    { number: 1, id: kept, author: ada, text: "one", [`reaction/👍/${ada}`]: true },
    { number: 2, id: deleted },
  ]);
});

test("two indexers index each word once, also of a message with 250 words", async () => {
  await using memory = await open(":memory:");
  const chat = teamChat(memory);
  const author = await chat.signUp("Ada", "ada@example.com");
  const indexers = Promise.allSettled([chat.index(), chat.index()]);
  const words = Array.from({ length: 250 }, (_, i) => `w${i}`);
  const long = await chat.post(author, "general", words.join(" "));
  const short = await chat.post(author, "general", "W7, w7!");
  await chat.delete(await chat.post(author, "general", "w7 gone"));
  await expect(chat.post(author, "general", "x".repeat(4_001))).rejects.toThrow("at most 4,000");
  const last = await memory.getNumber("outbox");
  await waitFor("the index", async () => (await memory.getNumber("position/indexer")) === last);

  expect(await chat.search("W7")).toEqual([long, short].sort());
  const counters = await Array.fromAsync(memory.prefix("word/").scan(), ([, { value }]) => value);
  expect(counters).toEqual(Array(251).fill(1));
  await memory.close();
  await indexers;
});
