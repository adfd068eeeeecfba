/** Runs the task tracker at every location, and grows its directory as Getting started does. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { open } from "../../src/index.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { spawnKvctl, TestProcess } from "../support/kvctl-process.mjs";
import { root } from "../support/root.ts";

async function expectExamplePasses(location: string): Promise<void> {
  const env = { ...process.env, DATABASE_URL: location };
  const run = new TestProcess([process.execPath, join(root, "examples/tasks/test.mjs")], { env });
  expect(await run.exited, run.output).toBe(0);
  expect(run.stdout).toMatch(/pass 3$/m);
}

async function entriesOf(location: string) {
  await using db = await open(location);
  return (await db.scan().toArray()).map(([key, { value, version }]) => ({ key, value, version }));
}

/** Runs the page's commands in `cwd`. A free port replaces each of its ports. */
async function grow(cwd: string) {
  const page = readFileSync(join(root, "docs/getting-started.md"), "utf8");
  const commands = page.split("## Grow into a cluster")[1]!.match(/(?<=^npx kvctl ).+/gm)!;
  const addresses = new Map<string, string>();
  const nodes: TestProcess[] = [];
  for (const command of commands) {
    const words = command.replace(/ 2>.*/, "").split(" ");
    const isAddress = (word: string) => word.startsWith("127.0.0.1:");
    const args = words.map((word) =>
      isAddress(word) ? (addresses.get(word) ?? "127.0.0.1:0") : word,
    );
    const child = spawnKvctl(args, { cwd });
    onTestFinished(async () => void (await child.end("SIGKILL")));
    if (words[0] !== "serve") expect(await child.exited, child.output).toBe(0);
    else {
      await child.prints("is ready at");
      addresses.set(words.find(isAddress)!, /ready at (\S+:\d+)/.exec(child.output)![1]!);
      nodes.push(child);
    }
  }
  return { nodes, url: `everwrite://${[...addresses.values()]}` };
}

test("the tracker passes at four locations, and keeps its data when its first node is killed", async () => {
  const cwd = scratch();
  const directory = join(cwd, "data");
  await expectExamplePasses(":memory:");
  await expectExamplePasses(directory);
  const holder = await open(directory);
  await expectExamplePasses(directory).finally(holder.close);
  const before = await entriesOf(directory);
  const { nodes, url } = await grow(cwd);
  expect([nodes.length, before.length > 50]).toEqual([3, true]);
  await nodes[0]!.end("SIGKILL");
  expect(await entriesOf(url)).toEqual(before);
  await expectExamplePasses(url);
});
