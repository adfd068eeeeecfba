/**
 * Runs redis-cli, redis-benchmark and Redis libraries from npm and PyPI against three node processes.
 * The libraries compete through nodes 1 and 2 while node 3 is killed. Only node 2 has
 * `--redis-split-multi`, which the batch methods of some libraries need.
 */
import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect } from "../../../dist/src/index.js";
import { serve, TestProcess } from "../../support/kvctl-process.mjs";
import { waitFor } from "../../support/wait-for.mjs";

const npmPackages = [
  ...["redis@6", "ioredis@5", "express@5", "express-session@1", "connect-redis@9", "unstorage@1"],
  ...["cache-manager@7", "keyv@5", "@keyv/redis@5", "express-rate-limit@8", "rate-limit-redis@6"],
  ...["rate-limiter-flexible@11", "fastify@5", "@fastify/rate-limit@11", "redis-semaphore@5"],
  "redlock@5.0.0-beta.2",
];
const pypiPackages = [
  "redis",
  "Flask-Session",
  "cachelib",
  "Django==5.2.*",
  "django-redis",
  "limits",
];

const cache = join(import.meta.dirname, "../../../.cache/redis-clients");
const python = join(cache, "venv/bin/python");
const run = (program, args, cwd) => execFileSync(program, args, { cwd, encoding: "utf8" });

function install() {
  if (existsSync(join(cache, "installed"))) return;
  mkdirSync(cache, { recursive: true });
  writeFileSync(join(cache, "package.json"), "{}");
  run("npm", ["install", "--legacy-peer-deps", "--ignore-scripts", ...npmPackages], cache);
  run("python3", ["-m", "venv", join(cache, "venv")]);
  run(python, ["-m", "pip", "install", "--quiet", ...pypiPackages]);
  writeFileSync(join(cache, "installed"), "");
}

async function startNodes(directory) {
  const nodes = [];
  for (const number of [1, 2, 3]) {
    const flags = [
      "--data",
      join(directory, `n${number}`),
      "--listen",
      "127.0.0.1:0",
      "--redis",
      "127.0.0.1:0",
    ];
    if (number > 1) flags.push("--join", nodes[0].address);
    if (number === 2) flags.push("--redis-split-multi");
    nodes.push(await serve(flags));
  }
  const client = await connect(nodes[0].address);
  await waitFor("the joins", async () => {
    const { transfers, rebuilding } = await client.admin("status");
    return transfers + rebuilding === 0;
  });
  await client.close();
  return nodes;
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

install();
const directory = mkdtempSync(join(tmpdir(), "everwrite-redis-"));
process.on("exit", () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }));
const nodes = await startNodes(directory);
const urls = nodes.slice(0, 2).map(({ announcement }) => announcement.redisUrl);
const lines = checkTools(urls);
// Run the script from the folder that has its packages.
copyFileSync(join(import.meta.dirname, "npm-libraries.mjs"), join(cache, "npm-libraries.mjs"));
const programs = [
  [process.execPath, join(cache, "npm-libraries.mjs"), ...urls.map((url) => `${url}/1`)],
  [python, "-u", join(import.meta.dirname, "pypi-libraries.py"), ...urls.map((url) => `${url}/2`)],
].map((command) => new TestProcess(command, { stdio: "pipe" }));
await Promise.all(programs.map((program) => program.prints("competing\n")));
await nodes[2].end("SIGKILL");
for (const { child } of programs) child.stdin.end();
for (const program of programs) {
  const code = await program.exited;
  lines.push(...program.stdout.split("\n").filter((line) => /^(ok|FAILED) /.test(line)));
  if (code !== 0) lines.push(`FAILED with exit code ${code}: ${program.stderr}`);
}
await Promise.all(nodes.map((node) => node.end()));
console.log(lines.join("\n"));
process.exitCode = lines.some((line) => line.startsWith("FAILED")) ? 1 : 0;
