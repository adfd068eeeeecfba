/** Bursts and blocked event loops in a real process, with default settings. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { describe, expect, onTestFinished, test } from "vitest";
import { open } from "../../src/index.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { TestProcess } from "../support/kvctl-process.mjs";
import { root } from "../support/root.ts";
import { isLongRun, longOnly, sized } from "../support/test-size.ts";

const newPath = (): string => join(scratch(), "data");

/** Runs a program that has `db`, `block` and `outcomes`, and returns its result. */
async function run(location: string, body: string, flags: string[] = []): Promise<unknown> {
  const source = `
    import { open } from "${pathToFileURL(join(root, "dist/src/index.js"))}";
    const db = await open(process.argv[1]);
    const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
    const outcomes = async (calls) => [...new Set((await Promise.allSettled(calls)).map(
      ({ reason }) => (reason ? reason.code + " " + reason.applied : "ok")))];
    console.log(JSON.stringify(await (async () => { ${body} })()));
    await db.close();`;
  const child = new TestProcess([
    process.execPath,
    ...flags,
    "--input-type=module",
    "-e",
    source,
    location,
  ]);
  onTestFinished(async () => void (await child.end("SIGKILL")));
  expect([await child.exited, child.stderr]).toEqual([0, ""]);
  return JSON.parse(child.stdout);
}

async function heldPath(): Promise<string> {
  const path = newPath();
  const holder = await open(path);
  onTestFinished(() => holder.close());
  return path;
}

describe.each<[string, () => string | Promise<string>]>([
  ...longOnly<[string, () => string]>(["memory", () => ":memory:"]),
  ["a directory", newPath],
  ["another process's directory", heldPath],
])("in %s", (_name, locate) => {
  test.runIf(isLongRun || locate === newPath)(
    "a burst of thousands of calls of every kind completes",
    async () => {
      // Both sizes have more keys than the 1,000 requests that a client sends at once.
      const body = `
      const calls = [
        (key) => db.set(key, { n: 1 }), (key) => db.patch(key, { m: 2 }), (key) => db.get(key),
        (key) => db.expire(key, 1e6), (key) => db.ttl(key), (key) => db.delete(key),
        (key) => db.increment(key), (key) => db.modify(key, (n) => n + 1), (key) => db.has(key),
        (key) => db.atomic([{ type: "increment", key }]), (key) => db.getMany([key]),
        (key) => db.setMany([["other" + key, 1]]),
      ];
      const keys = Array.from({ length: ${sized({ short: 1_200, long: 3_000 })} }, (_, i) => "key" + i);
      const all = await outcomes(keys.flatMap((key) => calls.map((call) => call(key))));
      return [...all, ...new Set((await db.getMany(keys)).map(({ value }) => value))];`;
      expect(await run(await locate(), body)).toEqual(["ok", 3]);
    },
  );

  test("synchronous work uses up a given timeout, but not the default one", async () => {
    // The calls are at every stage when the work begins.
    const body = `
      await db.set("first", 1);
      const calls = [];
      for (let i = 0; i < 12; i++) {
        await new Promise(setImmediate);
        calls.push(db.increment("n" + i), db.get("k" + i), db.keys({ prefix: "p" }).toArray());
        calls.push(db.atomic(["a", "b"].map((key) => ({ type: "increment", key: key + i }))));
      }
      const given = outcomes([db.set("given", 1, { timeoutMs: 5000 })]);
      block(6000);
      return [await outcomes(calls), await given, await db.has("given")];`;
    // The holder applies a write at the call, so only another process can miss its turn.
    const wanted =
      locate === heldPath
        ? [["OVERLOADED no"], false]
        : [[expect.stringMatching(/^(ok|WRITE_TIMEOUT maybe)$/)], true];
    expect(await run(await locate(), body)).toEqual([["ok"], ...wanted]);
  });
});

test("a write succeeds after a block so long that the node has closed the connection", async () => {
  const body = `
    await db.increment("n");
    const before = db.increment("n");
    block(21000);
    return Promise.all([before, db.increment("m")]);`;
  expect(await run(await heldPath(), body)).toEqual([2, 1]);
});

test("a burst of reads whose values exceed the heap completes", async () => {
  const body = `
    await db.set("k", "v".repeat(1e6));
    return outcomes(Array.from({ length: 300 }, () => db.get("k").then(() => {})));`;
  expect(await run(":memory:", body, ["--max-old-space-size=128"])).toEqual(["ok"]);
});
