/**
 * Runs the contract of `open` at all four locations. Arguments: the program and flags that run a
 * script on this runtime, for the process that holds a directory.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { open, startNode } from "everwrite";
import { contract } from "./open-contract.mjs";

const args = process.argv.slice(2);
if (args[0] === "--hold") {
  await open(args[1]);
  console.log("holding");
  process.stdin.resume();
} else await checkAll(args.length > 0 ? args : [process.execPath]);

async function checkAll([program, ...flags]) {
  const scratch = mkdtempSync(join(tmpdir(), "everwrite-open-"));
  const held = join(scratch, "held");
  const holder = spawn(program, [...flags, fileURLToPath(import.meta.url), "--hold", held], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const exited = once(holder, "exit");
  const nodes = [];
  try {
    await Promise.race([once(holder.stdout, "data"), exited]);
    for (const name of ["n1", "n2", "n3"]) {
      const seeds = nodes.map(({ address }) => address);
      const config = { data: join(scratch, name), listen: "127.0.0.1:0", partitions: 8 };
      nodes.push(await startNode({ ...config, join: seeds }));
    }
    const locations = [":memory:", join(scratch, "own"), held, `everwrite://${nodes[0].address}`];
    for (const location of locations) await checkContract(location);
  } finally {
    holder.stdin.end();
    await Promise.all([exited, ...nodes.map((node) => node.close())]);
    rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
  }
  if (holder.exitCode !== 0) throw new Error(`the holder exited with ${holder.exitCode}`);
}

async function checkContract(location) {
  for (const [index, [name, check]] of Object.entries(contract).entries()) {
    const db = await open(location, { bucket: `check-${index}`, timeoutMs: 30_000 });
    try {
      await check(db);
    } catch (cause) {
      throw new Error(`${location}: ${name}`, { cause });
    } finally {
      await db.close();
    }
  }
  console.log(`ok: ${Object.keys(contract).length} checks`);
}
