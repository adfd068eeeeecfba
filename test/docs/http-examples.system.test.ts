/** Runs the README's curl commands and the Python example. Outside CI, skips a missing program. */
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { type RunningNode, startNode } from "../../src/index.ts";
import { spawnSync } from "../support/blocking-spawn.mjs";
import { root } from "../support/root.ts";
import { timeouts } from "../support/timeouts.mjs";

let data: string;
let node: RunningNode;

beforeAll(async () => {
  data = mkdtempSync(join(tmpdir(), "everwrite-http-examples-"));
  node = await startNode({ data, listen: "127.0.0.1:0", partitions: 8 });
});

afterAll(async () => {
  await node.close();
  rmSync(data, { recursive: true, force: true });
});

const shouldRun = (program: string) =>
  process.env["CI"] || spawnSync(program, ["--version"]).status === 0;
const documentedLines = (source: string) => source.match(/(?<=# => ).+/g) ?? [];

async function outputLines(program: string, ...args: string[]) {
  const env = { ...process.env, no_proxy: "127.0.0.1" };
  const { stdout } = await promisify(execFile)(program, args, { env, timeout: timeouts.waitMs });
  return stdout.match(/.+/g);
}

test.runIf(shouldRun("curl"))("the README's curl commands write and read a key", async () => {
  const commands = readFileSync(join(root, "README.md"), "utf8").match(/^curl .+/gm) ?? [];
  const script = commands.join("\n").replace(/http:\/\/[^/]+/g, `http://${node.address}`);
  expect(await outputLines("sh", "-ec", script)).toEqual(documentedLines(script));
});

test.runIf(shouldRun("python3"))("the Python example resolves siblings on each run", async () => {
  const program = join(root, "examples/python/siblings.py");
  const expected = documentedLines(readFileSync(program, "utf8"));
  for (let run = 0; run < 2; run++) {
    expect(await outputLines("python3", program, `http://${node.address}`)).toEqual(expected);
  }
});
