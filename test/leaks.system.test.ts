/** Runs this file in a second Vitest, where it leaks on purpose, and checks the report. */
import { spawn } from "node:child_process";
import { expect, test } from "vitest";
import { openEngine, startNode } from "../src/index.ts";
import { scratch } from "./cli/run-kvctl.ts";
import { spawnSync } from "./support/blocking-spawn.mjs";
import { openFrozen } from "./support/frozen-env.ts";
import { abandon } from "./support/leaks.ts";
import { MemoryDisk } from "./support/memory-disk/disk.ts";
import { root } from "./support/root.ts";

const directory = process.env["LEAK_INTO"];

if (directory === undefined) {
  test("a file fails if it leaves an engine, a node, a client or a process open", () => {
    const args = ["run", "--config", "test/vitest.config.ts", "test/leaks.system.test.ts"];
    const env = { ...process.env, LEAK_INTO: scratch(), NO_COLOR: "1" };
    const vitest = ["node_modules/vitest/vitest.mjs", ...args];
    const run = spawnSync(process.execPath, vitest, { cwd: root, env, encoding: "utf8" });
    expect(run.stderr).toMatch(/FAIL .*test\/leaks\.system\.test\.ts/);
    expect(run.stderr.match(/^Error: leak: .*?(?=;)/gm)).toEqual([
      "Error: leak: the engine or node in /db is still open",
      `Error: leak: the engine or node in ${env.LEAK_INTO}/engine is still open`,
      `Error: leak: the engine or node in ${env.LEAK_INTO}/node is still open`,
      "Error: leak: a client is still open",
      "Error: leak: a child process is still running",
    ]);
    expect(run.stderr.match(/❯ test\/leaks\.system\.test\.ts:\d+/g)).toHaveLength(5);
    expect(run.status).toBe(1);
  });
} else {
  test("leaks", async () => {
    await (await openFrozen(new MemoryDisk())).close();
    abandon(await openFrozen(new MemoryDisk()));
    await openFrozen(new MemoryDisk());
    await openEngine(`${directory}/engine`, { workers: false });
    const node = await startNode({
      data: `${directory}/node`,
      listen: "127.0.0.1:0",
      n: 1,
      partitions: 2,
    });
    await (await node.client()).close();
    await node.client();
    spawn(process.execPath, ["-e", "process.stdin.resume()"]);
  });
}
