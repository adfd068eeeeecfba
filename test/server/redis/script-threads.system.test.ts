import { performance } from "node:perf_hooks";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { silentLog } from "../../../src/server/logging/log.ts";
import { ScriptThreads } from "../../../src/server/redis/script-threads.ts";

let threads: ScriptThreads;
let now = 0;

beforeEach(() => {
  threads = new ScriptThreads(silentLog);
  vi.spyOn(performance, "now").mockImplementation(() => now);
});

afterEach(() => {
  vi.restoreAllMocks();
  return threads.close();
});

async function run(script: string) {
  const transactions = [{ commands: [["eval", script, "0"]], revision: undefined }];
  const { results } = await threads.evaluate({
    keys: [],
    revision: undefined,
    now: 0,
    bucket: "redis",
    bucketTtlMs: 0,
    seed: 0,
    updates: [{ kind: "redis", transactions, resp: 2, isReadOnly: false, prefixes: [""] }],
  });
  return String(results[0]!.replies[0]);
}

/** The second script arrives after the thread was given work, which then takes 3 s. */
async function runTwoWithDelay() {
  const first = run("return 1");
  await Promise.resolve();
  const second = run("return 2");
  now += 3_000;
  return Promise.all([first, second]);
}

test("a script that waits 3 s for the thread to start still runs", async () => {
  expect(await runTwoWithDelay()).toEqual([":1\r\n", ":2\r\n"]);
});

test("a script that waits 3 s for another script fails with OVERLOADED", async () => {
  await run("return 0");
  expect(await runTwoWithDelay()).toEqual([":1\r\n", expect.stringContaining("OVERLOADED")]);
});
