/** serve: one node of a cluster, until it is told to stop. */

import type { CommandSpec, Invocation } from "../lib/command.ts";
import { exits } from "../lib/exit.ts";

export const serveCommand: CommandSpec = {
  name: "serve",
  summary: "run one node of a cluster until it is told to stop",
  options: [
    ["--data <dir>", "the node's own directory; made if it is not there"],
    ["--listen <address>", "HOST:PORT to listen on (default 127.0.0.1:7400)"],
    ["--advertise <address>", "HOST:PORT under which others reach it"],
    ["--join <addresses>", "nodes of the cluster to join; without, a new one is founded"],
    ["--stage", "only propose to join, and wait until kvctl commit"],
    ["--dc <name>", "the data centre it stands in"],
    ["--rack <name>", "the rack it stands in"],
    ["--weight <w>", "its share of the data relative to others (default 1)"],
    ["--n <n>", "copies of everything, fixed at founding (default 3)"],
    ["--r <n>", "replicas that must answer a read (default: a majority)"],
    ["--w <n>", "replicas that must have a write (default: a majority)"],
    ["--durability <when>", "acknowledge after: sync (default), interval, os"],
    ["--tls-cert <file>", "speak TLS only, with this certificate"],
    ["--tls-key <file>", "the key of the certificate"],
    ["--tls-ca <file>", "believe certificates of this authority, of nodes and clients"],
    ["--peer-secret-file <file>", "nodes prove that they hold this secret"],
    ["--token-file <file>", "clients show one of these tokens; kvctl token makes them"],
    ["--backups <dir>", "where it makes checkpoints (default DATA-checkpoints)"],
    ["--insecure", "allow an address that others can reach, unprotected"],
    ["--config <file>", "take settings from a JSON file; flags win"],
    ["--log-level <level>", "silent, error, warn, info or debug"],
  ],
  examples: [
    "kvctl serve --data n1 --listen 127.0.0.1:7400",
    "kvctl serve --data n2 --listen 127.0.0.1:7401 --join 127.0.0.1:7400",
  ],
  run: serve,
};

async function serve(invocation: Invocation): Promise<number> {
  const { options, output } = invocation;
  // Whatever the node writes holds data or secrets, and is for its owner alone.
  process.umask(0o077);
  const { logSink, serveNode } = await import("../../src/server/serve.ts");
  // A full or blocked stdout or stderr must not stop the node or delay its exit.
  output.redirect(logSink);
  const { config, json: _, ...flags } = options;
  const file = typeof config === "string" ? config : undefined;
  const node = await serveNode({ file, environment: process.env, flags });
  const { address, id } = node;
  // Certificates, secrets and tokens that changed are seen soon anyway; this is for now.
  process.on("SIGHUP", () => node.reload());
  const stopped = firstSignal(invocation);
  if (node.state === "joining") {
    await output.result({ ready: false, address, id }, `node ${id} waits at ${address}\n`);
    output.note(waitsText(options));
  }
  void node.joined.then(() =>
    output.result({ ready: true, address, id }, `node ${id} is ready at ${address}\n`),
  );
  const signal = await Promise.race([stopped, node.died, node.left.then(() => "left" as const)]);
  // Its disk failed: it has closed itself, and whoever watches it may start it again.
  if (typeof signal !== "string") throw signal;
  if (signal === "left") {
    output.note(`node ${id} has left the cluster; its directory is of no further use`);
    await node.close();
    return exits.ok;
  }
  // A log that programs read holds nothing but JSON.
  if (output.canRedraw) output.note(`${signal}: finishing; once more ends it at once`);
  await node.close();
  return signal === "SIGINT" ? exits.interrupted : exits.ok;
}

function waitsText({ join }: Readonly<Record<string, unknown>>): string {
  const place = typeof join === "string" ? join : "NODE";
  return (
    `it waits to be let in: kvctl -e ${place} plan shows what that would do, ` +
    "kvctl commit does it, kvctl abort takes it back"
  );
}

/** A second signal ends the process at once: its log is made to be cut off anywhere. */
function firstSignal(invocation: Invocation): Promise<"SIGINT" | "SIGTERM"> {
  return new Promise((resolve) => {
    const stop = (signal: "SIGINT" | "SIGTERM"): void => {
      const force = (): void => process.exit(exits.interrupted);
      invocation.onInterrupt(force);
      process.off("SIGTERM", onTerminate).on("SIGTERM", force);
      resolve(signal);
    };
    const onTerminate = (): void => stop("SIGTERM");
    process.on("SIGTERM", onTerminate);
    invocation.onInterrupt(() => stop("SIGINT"));
  });
}
