/**
 * `bench sizing node-memory [MiB]` prints the peak anonymous memory of one node while 32
 * clients write and read 1 MiB values. The node sees the given container limit, which is not
 * enforced, and gets half of it as its heap limit. Needs Linux.
 */

import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { connect } from "../../src/index.ts";
import { spawnBenchNode } from "../cluster/stores/everwrite.ts";
import type { Measurement } from "./measurement.ts";

const clientCount = 32;
const writesPerClient = 8;

export async function measureNodeMemory({
  directory,
  print,
  size: limitMiB = 512,
}: Measurement): Promise<void> {
  const nodeFlags = [
    `--max-old-space-size=${Math.ceil(limitMiB / 2)}`,
    `--import=data:text/javascript,process.constrainedMemory=()=>${limitMiB * 2 ** 20}`,
  ];
  const { server, address } = await spawnBenchNode(
    { directory, durability: "sync" },
    { number: 1, nodeFlags },
  );
  try {
    const idle = anonymousMiB(server.pid);
    let peak = idle;
    const sampler = setInterval(() => {
      peak = Math.max(peak, anonymousMiB(server.pid));
    }, 20);
    const clients = Array.from({ length: clientCount }, (_, id) => runClient(address, id));
    await Promise.all(clients).finally(() => clearInterval(sampler));
    print(`limit ${limitMiB} MiB: idle ${idle} MiB, peak ${peak} MiB`);
  } finally {
    await server.stop();
  }
}

function anonymousMiB(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, "utf8");
  return Number(/RssAnon:\s+(\d+)/.exec(status)?.[1]) >> 10;
}

async function runClient(address: string, id: number): Promise<void> {
  const client = await connect(address, { timeoutMs: 60_000 });
  const value = randomBytes(1 << 20);
  for (let i = 0; i < writesPerClient; i++) {
    await client.set(`${id}-${i % 4}`, value);
    await client.get(`${id}-${i % 4}`);
  }
  await client.close();
}
