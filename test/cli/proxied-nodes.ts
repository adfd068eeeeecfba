/** Starts `kvctl serve` processes with default settings, each behind a proxy that can impair its links. */

import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import type { LoopbackNetwork } from "../../bench/cluster/injection/network.ts";
import { serve } from "../support/kvctl-process.mjs";
import { reservePort } from "../support/process-cluster.mjs";
import { timeouts } from "../support/timeouts.mjs";
import { kvctlInProcess, scratch } from "./run-kvctl.ts";

/** The proxy at `endpoints[i]` leads to `processes[i]`, whose host ID in the network is i + 1. */
export async function startProxiedNodes(network: LoopbackNetwork, count: number) {
  const directory = scratch();
  const ports = await Promise.all(Array.from({ length: count }, () => reservePort()));
  const endpoints = await Promise.all(ports.map((port, i) => network.addProxy(i + 1, port)));
  const start = async (port: number, i: number) => {
    const args = [
      ...["--data", join(directory, `n${i + 1}`), "--listen", `127.0.0.1:${port}`],
      ...[
        "--advertise",
        endpoints[i]!,
        "--bootstrap-expect",
        `${count}`,
        "--join",
        endpoints.join(),
      ],
    ];
    const node = await serve(args, { onSpawn: (pid: number) => network.pids.set(i + 1, pid) });
    onTestFinished(async () => void (await node.end("SIGKILL")));
    return node;
  };
  const processes = await Promise.all(ports.map(start));
  await waitUntilHealthy(endpoints);
  return { endpoints, processes };
}

export async function waitUntilHealthy(endpoints: readonly string[]): Promise<void> {
  const args = ["-e", endpoints.join(), "status", "--wait", `${timeouts.waitMs}ms`];
  expect(await kvctlInProcess(args)).toMatchObject({ code: 0 });
}
