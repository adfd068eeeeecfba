/** serve: runs a cluster node until it receives a signal, leaves the cluster or fails. */

import { once } from "node:events";
import { acceptShutdownMessage, stopSignals } from "../../src/process/child-processes.ts";
import { flagOf, settingEntries } from "../../src/settings/node-settings.ts";
import type { CommandSpec, Invocation, OptionSpec } from "../cli/command.ts";
import { abortOnSignals } from "../cli/command.ts";
import { exitCodes } from "../cli/exit.ts";

export const serveCommand: CommandSpec = {
  name: "serve",
  summary: "run a cluster node",
  options: [
    ...settingEntries.flatMap(([name, { argument = "", help }]): OptionSpec[] =>
      help === undefined ? [] : [[`${flagOf(name)} ${argument}`.trimEnd(), help]],
    ),
    ["--config <file>", "JSON settings file; flags take precedence"],
  ],
  examples: [
    "kvctl serve --data n1 --listen 127.0.0.1:7400",
    "kvctl serve --data n2 --listen 127.0.0.1:7401 --join 127.0.0.1:7400",
    "kvctl serve --config node.json --bootstrap-expect 3 --join db1:7400,db2:7400,db3:7400",
  ],
  run: serve,
};

async function serve(invocation: Invocation): Promise<number> {
  const { options, output } = invocation;
  // Restrict new files to the current user, because they contain data and secrets.
  process.umask(0o077);
  const { logSink, serveNode } = await import("../../src/server/serve.ts");
  const { tuneServerHeap } = await import("../cli/server-heap.ts");
  tuneServerHeap();
  // Print through the logger's writer, so that a blocked stdout or stderr cannot stall the node.
  output.redirect(logSink);
  const { config, json: _, ...flags } = options;
  const file = typeof config === "string" ? config : undefined;
  // Startup can wait indefinitely for other nodes, and is safe to interrupt. It needs handlers,
  // because PID 1 in a container ignores an unhandled SIGTERM and an unhandled SIGHUP is fatal.
  const exitDuringStartup = (): void => process.exit(exitCodes.ok);
  for (const name of stopSignals) process.on(name, exitDuringStartup);
  process.on("SIGHUP", () => undefined);
  using _messages = acceptShutdownMessage();
  const node = await serveNode(file, process.env, flags);
  const { address, id, consoleUrl, redisUrl } = node;
  // The node checks its certificate, secret and token files periodically. SIGHUP reloads them now.
  process.on("SIGHUP", () => node.reload());
  const shutdown = abortOnSignals(invocation, stopSignals).signal;
  const stopped = once(shutdown, "abort").then(() => String(shutdown.reason));
  for (const name of stopSignals) process.off(name, exitDuringStartup);
  if (node.state === "joining") {
    await output.result({ ready: false, address, id }, `node ${id} waits at ${address}\n`);
    const plan = `kvctl -e ${options["join"] ?? "NODE"} plan`;
    output.note(
      `the join is staged: review it with "${plan}", then run "kvctl commit" or "kvctl abort"`,
    );
  }
  void node.joined.then(() =>
    output.result(
      { ready: true, address, id, redisUrl },
      `node ${id} is ready at ${address}\nconsole: ${consoleUrl}\n${redisUrl ? `redis: ${redisUrl}\n` : ""}`,
    ),
  );
  const signal = await Promise.race([stopped, node.died, node.left.then(() => "left" as const)]);
  // `node.died` resolves to a fatal error. Exit with that error, so that a supervisor can
  // restart the node.
  if (typeof signal !== "string") throw signal;
  if (signal === "left") {
    output.note(`node ${id} has left the cluster; its data directory is no longer needed`);
    await node.close();
    return exitCodes.ok;
  }
  // Print only on a terminal, because a redirected log must contain only JSON.
  if (output.canRedraw) output.note(`${signal}: shutting down; repeat to exit immediately`);
  await node.close();
  return signal === "SIGINT" ? exitCodes.interrupted : exitCodes.ok;
}
