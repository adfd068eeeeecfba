/** Reads the `stop N` and `start N` commands of `kvctl dev` from standard input. */

import { spawnSync } from "node:child_process";
import { createInterface } from "node:readline";
import { hasJobControl } from "../../src/child-processes.ts";
import { clusterCodes } from "../../src/errors.ts";
import { describeFailure, usageError } from "../cli/exit.ts";
import type { Output } from "../cli/output.ts";
import type { DevCluster } from "./dev-cluster.ts";

/** Runs commands one at a time until the input ends or `signal` aborts. */
export async function runNodeCommands(cluster: DevCluster, output: Output, signal: AbortSignal) {
  if (isBackgroundJob()) return;
  const lines = createInterface({ input: process.stdin, terminal: false, signal });
  // The shell sends SIGCONT when `bg` or `fg` resumes the job after Ctrl-Z.
  const onContinue = () => (isBackgroundJob() ? lines.pause() : lines.resume());
  process.on("SIGCONT", onContinue);
  try {
    for await (const line of lines) {
      if (signal.aborted) break;
      if (line.trim() === "") continue;
      await runCommand(line.trim(), cluster, output).catch((error: unknown) => {
        // Omit the default hints, which name options of `kvctl serve`.
        output.fail({ ...describeFailure(error, clusterCodes), hint: undefined });
      });
    }
  } catch {
    // Standard input is unreadable, as under nohup. The cluster runs without commands.
  } finally {
    process.off("SIGCONT", onContinue);
    process.stdin.destroy();
  }
}

async function runCommand(line: string, cluster: DevCluster, output: Output): Promise<void> {
  const [, action, number] = /^(stop|start)\s+(\d+)$/.exec(line) ?? [];
  const id = Number(number);
  const address = cluster.endpoints[id - 1];
  if (address === undefined) {
    const range = `N is from 1 to ${cluster.endpoints.length}`;
    throw usageError(`type "stop N" or "start N", where ${range}, or press Ctrl-C to exit`);
  }
  if (action === "start") {
    await cluster.startNode(id);
    await output.result({ id, address, running: true }, `node ${id} is ready at ${address}\n`);
  } else {
    await cluster.stopNode(id);
    const text = `node ${id} is stopped; type "start ${id}" to restart it\n`;
    await output.result({ id, address, running: false }, text);
  }
}

/** True for `kvctl dev &`. The kernel suspends a background job that reads from its terminal. */
function isBackgroundJob(): boolean {
  if (!hasJobControl || !process.stdin.isTTY) return false;
  // Node has no tcgetpgrp(). In the state that ps prints, "+" marks the foreground process group.
  const { status, stdout } = spawnSync("ps", ["-o", "stat=", "-p", String(process.pid)]);
  return status === 0 && !stdout.includes("+");
}
