/**
 * `npm run campaign -- node-memory [MiB]` prints the peak anonymous memory of one node while 32
 * clients write and read 1 MiB values. The node sees the given container limit, which is not
 * enforced, and gets half of it as its heap limit. Needs Linux and a built package.
 */
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { connect } from "../../dist/src/index.js";

const clientCount = 32;
const writesPerClient = 8;
const limitMiB = Number(process.argv[2] ?? 512);
const data = mkdtempSync(join(tmpdir(), "everwrite-memory-"));
const node = spawn(
  process.execPath,
  [
    `--max-old-space-size=${limitMiB / 2}`,
    `--import=data:text/javascript,process.constrainedMemory=()=>${limitMiB * 2 ** 20}`,
    fileURLToPath(new URL("../../dist/bin/kvctl.js", import.meta.url)),
    ...["serve", "--data", data, "--listen", "127.0.0.1:0", "--json", "--log-level", "warn"],
  ],
  { stdio: ["ignore", "pipe", "inherit"] },
);
const exited = once(node, "exit");

function anonymousMiB() {
  const status = readFileSync(`/proc/${node.pid}/status`, "utf8");
  return Number(/RssAnon:\s+(\d+)/.exec(status)?.[1]) >> 10;
}

async function runClient(address, id) {
  const client = await connect(address, { timeoutMs: 60_000 });
  const value = randomBytes(1 << 20);
  for (let i = 0; i < writesPerClient; i++) {
    await client.set(`${id}-${i % 4}`, value);
    await client.get(`${id}-${i % 4}`);
  }
  await client.close();
}

try {
  const { address } = JSON.parse(String(await once(node.stdout, "data")));
  const idle = anonymousMiB();
  let peak = idle;
  const sampler = setInterval(() => {
    peak = Math.max(peak, anonymousMiB());
  }, 20).unref();
  await Promise.all(Array.from({ length: clientCount }, (_, id) => runClient(address, id)));
  clearInterval(sampler);
  console.log(`limit ${limitMiB} MiB: idle ${idle} MiB, peak ${peak} MiB`);
} finally {
  node.kill();
  await exited;
  rmSync(data, { recursive: true });
}
