/** Reads the `stop`, `start`, `split` and `heal` commands of `kvctl dev` from standard input. */

import { spawnSync } from "node:child_process";
import { createInterface } from "node:readline";
import { clusterCodes } from "../../src/errors.ts";
import { hasJobControl } from "../../src/process/child-processes.ts";
import { describeFailure, usageError } from "../cli/exit.ts";
import { type Output, warn } from "../cli/output.ts";
import type { DevCluster } from "./dev-cluster.ts";
import { parseGroups, parseNode, splitExample } from "./groups.ts";
import type { Groups } from "./network.ts";

const notSettled = {
  code: "NOT_READY",
  message: 'some nodes are still reconnecting or delivering hints; see "kvctl status"',
} as const;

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
      await runCommand(line.trim(), cluster, output, signal).catch((error: unknown) => {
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

/** Describes the commands, with examples for a cluster of `nodeCount` nodes. */
export function commandHelp(nodeCount: number): string {
  const rows = [
    [`stop ${nodeCount}`, "stop a node; the others store hints for it"],
    [`start ${nodeCount}`, "start it again"],
    [splitExample(nodeCount), "cut the links between groups of nodes"],
    ["heal", "restore the links"],
  ] as const;
  const width = Math.max(...rows.map(([command]) => command.length));
  return rows.map(([command, text]) => `  ${command.padEnd(width)}  ${text}\n`).join("");
}

async function runCommand(
  line: string,
  cluster: DevCluster,
  output: Output,
  signal: AbortSignal,
): Promise<void> {
  const nodeCount = cluster.endpoints.length;
  const [, action, argument = ""] = /^(\S+)\s*(.*)$/.exec(line) ?? [];
  if (action === "split") return split(parseGroups(argument, nodeCount), cluster, output, signal);
  if (line === "heal") return heal(cluster, output, signal);
  if ((action !== "stop" && action !== "start") || argument === "") {
    const commands = `"stop N", "start N", "${splitExample(nodeCount)}" or "heal"`;
    throw usageError(`type ${commands}, or press Ctrl-C to exit`);
  }
  const id = parseNode(argument, nodeCount);
  const address = cluster.endpoints[id - 1];
  if (action === "start") {
    await cluster.startNode(id);
    const side = cluster.groups.find((group) => group.includes(id));
    const text = `node ${id} is ready at ${address}${side ? `, on side ${side} of the split` : ""}\n`;
    await output.result({ id, address, running: true }, text);
  } else {
    await cluster.stopNode(id);
    const text = `node ${id} is stopped; type "start ${id}" to restart it\n`;
    await output.result({ id, address, running: false }, text);
  }
}

async function split(groups: Groups, cluster: DevCluster, output: Output, signal: AbortSignal) {
  const isSettled = await cluster.split(groups, signal);
  if (signal.aborted) return;
  if (!isSettled) warn(output, notSettled);
  const endpoints = groups.map((group) => group.map((number) => cluster.endpoints[number - 1]));
  const width = Math.max(...groups.map((group) => `${group}`.length));
  const sides = groups.map((group, i) => `  side ${`${group}`.padEnd(width)}  ${endpoints[i]}\n`);
  const text = `\
the network is split; type "heal" to restore it
${sides.join("")}\
Clients still reach every node. To keep one on a side, use
  connect("${endpoints.at(-1)}", { routing: "any" })
`;
  await output.result({ split: true, groups, endpoints }, text);
}

async function heal(cluster: DevCluster, output: Output, signal: AbortSignal) {
  if (cluster.groups.length === 0)
    return output.result({ split: false }, "the network is not split\n");
  const isSettled = await cluster.heal(signal);
  if (signal.aborted) return;
  if (!isSettled) warn(output, notSettled);
  await output.result({ split: false }, "the network is healed\n");
}

/** True for `kvctl dev &`. The kernel suspends a background job that reads from its terminal. */
function isBackgroundJob(): boolean {
  if (!hasJobControl || !process.stdin.isTTY) return false;
  // Node has no tcgetpgrp(). In the state that ps prints, "+" marks the foreground process group.
  const { status, stdout } = spawnSync("ps", ["-o", "stat=", "-p", String(process.pid)]);
  return status === 0 && !stdout.includes("+");
}
