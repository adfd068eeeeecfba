/**
 * Runs redis-cli, redis-benchmark and Redis libraries against three node processes. The arguments
 * select languages; the default is all. Only node 2 has `--redis-errors err` and
 * `--redis-split-multi`, so batch writes through the other nodes are transactions.
 *
 * A language's program gets a phase in `PHASE`, and the URLs of the running nodes as arguments. It
 * prints a line that starts with "ok" or "FAILED" for each check. In a phase with a fault, it prints
 * "competing" when it is ready, and its input ends when the fault has begun.
 */
import { execFileSync } from "node:child_process";
import { rmSync } from "node:fs";
import { Build } from "../../compat/build.mjs";
import { TestProcess } from "../../support/kvctl-process.mjs";
import { ProcessCluster, reserveAddress } from "../../support/process-cluster.mjs";
import { begin } from "../campaign.mjs";
import { install, languages } from "./programs.mjs";

const run = (program, args) => execFileSync(program, args, { encoding: "utf8" });

/** Does not wait for a healthy cluster between the restarts. */
async function restartNodes() {
  for (const node of nodes) {
    await cluster.stop(node, "SIGTERM");
    await cluster.spawn(node);
  }
}

/** Returns a line for each tool, starting with "ok" or "FAILED". */
function checkTools([first, second]) {
  const cli = (url, ...args) => run("redis-cli", ["-u", url, ...args]).trim();
  cli(first, "SET", "greeting", "hello");
  const isCliRight =
    cli(second, "-3", "GET", "greeting") === "hello" && cli(second, "--scan") === "greeting";
  const tests =
    "ping,set,get,incr,lpush,rpush,lpop,rpop,sadd,hset,spop,zadd,zpopmin,lrange_100,mset";
  const flags = ["-p", new URL(second).port, "-n", "1000", "-r", "1000", "-t", tests, "--csv"];
  const rows = run("redis-benchmark", flags).trim().split("\n").length - 1;
  return [
    `${isCliRight ? "ok" : "FAILED"} ${run("redis-cli", ["--version"]).trim()}`,
    `${rows >= tests.split(",").length ? "ok" : "FAILED"} redis-benchmark: ${rows} tests`,
  ];
}

/** Runs the programs of the selected languages among `names` together, each in its own database. */
async function runPhase(phase, names, urls, injectFault) {
  const programs = names
    .filter((name) => commands.has(name))
    .map((name) => {
      const args = urls.map((url) => `${url}/${1 + languages.indexOf(name)}`);
      const env = { ...process.env, PHASE: phase };
      return new TestProcess([...commands.get(name), ...args], { stdio: "pipe", env });
    });
  if (injectFault !== undefined) {
    // A program that exits early is reported below.
    await Promise.allSettled(programs.map((program) => program.prints("competing\n")));
    await injectFault();
    for (const { child } of programs) child.stdin.end();
  }
  for (const program of programs) {
    const code = await program.exited;
    report(program.stdout.split("\n").filter((line) => /^(ok|FAILED) /.test(line)));
    if (code !== 0) report([`FAILED with exit code ${code}: ${program.stderr}`]);
  }
}

function report(lines) {
  for (const line of lines) console.log(line);
  if (lines.some((line) => line.startsWith("FAILED"))) process.exitCode = 1;
}

const selected = process.argv.length > 2 ? process.argv.slice(2) : languages;
if (!selected.every((name) => languages.includes(name))) {
  console.error(`usage: npm run campaign -- redis-clients [${languages.join("|")}]…`);
  process.exit(2);
}
const commands = new Map(selected.map((name) => [name, install(name)]));
const directory = begin("redis");
process.on("exit", () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }));
const cluster = new ProcessCluster(new Build(), directory);
const nodes = await cluster.create(3);
for (const { flags } of nodes) flags.push("--redis", await reserveAddress());
nodes[1].flags.push("--redis-errors", "err", "--redis-split-multi");
await cluster.start(...nodes);
const urls = nodes.map((node) => node.process.announcement.redisUrl);
if (commands.has("socket.io")) await runPhase("restart", ["socket.io"], urls, restartNodes);
report(checkTools(urls));
// Run these one at a time, because a large pipeline uses a whole core.
for (const name of ["php", "ruby", "java", "java-frameworks", "go"])
  await runPhase("healthy", [name], urls);
const failoverNames = languages.filter((name) => name !== "socket.io");
await runPhase("failover", failoverNames, urls.slice(0, 2), () =>
  cluster.stop(nodes[2], "SIGKILL"),
);
// A frozen node keeps its connections, so node 1 cannot know whether a write reached it.
await runPhase("outage", ["php", "go"], urls.slice(0, 1), () =>
  nodes[1].process.child.kill("SIGSTOP"),
);
await cluster.close();
