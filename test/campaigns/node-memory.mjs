/**
 * `npm run campaign -- node-memory [MiB]` prints the peak anonymous memory of one node while 32
 * clients write and read 1 MiB values. The node sees the given container limit, which is not
 * enforced, and gets half of it as its heap limit. Needs Linux.
 */
import { randomBytes } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect } from "../../dist/src/index.js";
import { serve } from "../support/kvctl-process.mjs";

const clientCount = 32;
const writesPerClient = 8;
const limitMiB = Number(process.argv[2] ?? 512);
const data = mkdtempSync(join(tmpdir(), "everwrite-memory-"));
const node = await serve(["--data", data, "--listen", "127.0.0.1:0", "--log-level", "warn"], {
  nodeFlags: [
    `--max-old-space-size=${limitMiB / 2}`,
    `--import=data:text/javascript,process.constrainedMemory=()=>${limitMiB * 2 ** 20}`,
  ],
  stdio: ["ignore", "pipe", "inherit"],
});

function anonymousMiB() {
  const status = readFileSync(`/proc/${node.child.pid}/status`, "utf8");
  return Number(/RssAnon:\s+(\d+)/.exec(status)?.[1]) >> 10;
}

async function runClient(id) {
  const client = await connect(node.address, { timeoutMs: 60_000 });
  const value = randomBytes(1 << 20);
  for (let i = 0; i < writesPerClient; i++) {
    await client.set(`${id}-${i % 4}`, value);
    await client.get(`${id}-${i % 4}`);
  }
  await client.close();
}

try {
  const idle = anonymousMiB();
  let peak = idle;
  const sampler = setInterval(() => {
    peak = Math.max(peak, anonymousMiB());
  }, 20).unref();
  await Promise.all(Array.from({ length: clientCount }, (_, id) => runClient(id)));
  clearInterval(sampler);
  console.log(`limit ${limitMiB} MiB: idle ${idle} MiB, peak ${peak} MiB`);
} finally {
  await node.end();
  rmSync(data, { recursive: true });
}
