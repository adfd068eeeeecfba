/** Runs `kvctl dev`: starts the cluster, prints its addresses, and cleans up after a signal. */

import { once } from "node:events";
import { join, resolve } from "node:path";
import { holdsDatabase } from "../../src/files/volumes.ts";
import { executableName, terminalStopSignals } from "../../src/process/child-processes.ts";
import { parseIntegerOption } from "../cli/arguments.ts";
import type { Invocation } from "../cli/command.ts";
import { abortOnSignals } from "../cli/command.ts";
import { CommandError, exitCodes, usageError } from "../cli/exit.ts";
import { makeTempDirectory } from "../cli/files.ts";
import { type Output, warn } from "../cli/output.ts";
import { DevCluster } from "./dev-cluster.ts";
import { commandHelp, runNodeCommands } from "./node-commands.ts";
import { choosePorts, chooseRedisPorts, nodeCountMax, nodeCountMin, portMax } from "./ports.ts";

export async function runDev(invocation: Invocation): Promise<number> {
  const { options, output } = invocation;
  rejectUnsupportedOptions(invocation);
  const { data, logLevel = "silent" } = options;
  const nodeCount = parseIntegerOption(options, "nodes", nodeCountMin, nodeCountMax);
  const firstPort = parseIntegerOption(options, "port", 0, portMax);
  const firstRedisPort = parseIntegerOption(options, "redisPort", 0, portMax);
  // Restrict new files to the current user, because they contain data and secrets.
  process.umask(0o077);
  const shutdown = abortOnSignals(invocation, terminalStopSignals);
  const { signal } = shutdown;
  const temporary = typeof data !== "string";
  const directory = temporary ? makeDirectoryRemovedOnExit() : resolve(data);
  refuseDatabaseDirectory(directory);
  const ports = await choosePorts(directory, nodeCount, firstPort);
  await using cluster = new DevCluster({
    directory,
    ports,
    redisPorts: await chooseRedisPorts(firstRedisPort, ports),
    redisSplitMulti: options["redisSplitMulti"] === true,
    redisErrors: options["redisErrors"],
    logLevel: String(logLevel),
    onFatal: (error) => shutdown.abort(error),
  });
  if (output.canRedraw) output.note(`Starting ${ports.length} nodes…`);
  await cluster.start(signal);
  const isHealthy = await cluster.waitUntilHealthy(signal);
  if (!signal.aborted) {
    const message = 'some replicas are down or incomplete; see "kvctl status"';
    if (!isHealthy) warn(output, { code: "NOT_READY", message });
    await printReady(output, cluster, { data: directory, temporary });
    await runNodeCommands(cluster, output, signal);
  }
  await waitForAbort(signal);
  if (signal.reason instanceof Error) throw signal.reason;
  if (output.canRedraw) output.note(`\nStopping; ${temporary ? "deleting" : "keeping"} the data.`);
  return signal.reason === "SIGINT" ? exitCodes.interrupted : exitCodes.ok;
}

/** Rejects global options that would wrongly suggest that the data is kept or protected. */
function rejectUnsupportedOptions({ db, options }: Invocation): void {
  if (options["data"] === "") throw usageError("--data is empty", "give a directory");
  if (db && db !== process.env["KVCTL_DB"]) {
    throw usageError("dev does not support --db", "keep the cluster's data with --data DIR");
  }
  if (["tokenFile", "tls", "tlsCa", "tlsCert", "tlsKey"].some((name) => name in options)) {
    throw usageError("dev does not support TLS or tokens", 'start each node with "kvctl serve"');
  }
}

/** A new cluster in the subdirectories of a database would start without that database's keys. */
function refuseDatabaseDirectory(directory: string): void {
  if (!holdsDatabase(directory) || holdsDatabase(join(directory, "n1"))) return;
  const problem = `${directory} holds one database, not a cluster of "kvctl dev"`;
  const hint =
    'run a node on it with "kvctl serve --data", or give dev a new directory and copy the keys with "kvctl export" and "kvctl import"';
  throw new CommandError("DATA_DIR_INVALID", problem, { hint });
}

async function waitForAbort(signal: AbortSignal): Promise<void> {
  // Signal listeners do not keep the process alive if every node is stopped and stdin has ended.
  const keepAlive = setInterval(() => {}, 60_000);
  if (!signal.aborted) await once(signal, "abort");
  clearInterval(keepAlive);
}

function makeDirectoryRemovedOnExit(): string {
  const { path, remove } = makeTempDirectory();
  // Unlike a finally block, this listener also runs when a second signal calls process.exit.
  process.on("exit", remove);
  // Keep a SIGINT listener until exit. Without one, a late Ctrl-C would interrupt the removal.
  process.on("SIGINT", () => {});
  return path;
}

function printReady(
  output: Output,
  { endpoints, redisUrls }: DevCluster,
  { data, temporary }: { data: string; temporary: boolean },
): Promise<void> {
  const origin = `http://${endpoints[0]}`;
  const consoleUrl = `${origin}/console/`;
  const otherPorts = redisUrls.slice(1).map((url) => new URL(url).port);
  // In Windows PowerShell, "curl" is an alias of another command.
  const curl = executableName("curl");
  const text = `\
The ${endpoints.length}-node development cluster is ready.

  Endpoints  ${endpoints.join(",")}
  Console    ${consoleUrl}
  Redis      ${redisUrls[0]} (other nodes: ports ${new Intl.ListFormat("en-GB").format(otherPorts)})
  Data       ${data}${temporary ? " (deleted on exit; use --data DIR to keep data)" : ""}

In another terminal:

  ${curl} -X PUT -d hello ${origin}/v1/kv/greeting
  ${curl} ${origin}/v1/kv/greeting

To test a failure, type here:

${commandHelp(endpoints.length)}
Press Ctrl-C to exit.
`;
  const redis = { redisUrl: redisUrls[0], redisUrls };
  return output.result({ ready: true, endpoints, consoleUrl, ...redis, data, temporary }, text);
}
