/**
 * `npm run campaign -- adversary [--seconds 4] [--rounds 5] [--attacks NAME,…]` measures client
 * latency while a node is under attack. The node (with TLS and tokens) and the attacker are child
 * processes. This process sends puts and gets at a fixed rate, alternating between a baseline and
 * each attack. Exits 1 if a request fails under attack or the median p99.9 of the rounds reaches
 * 300 ms.
 */
import { execFileSync, fork } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { connect } from "../../dist/src/index.js";
import { serve } from "../support/kvctl-process.mjs";

const { values } = parseArgs({
  options: {
    seconds: { type: "string", default: "4" },
    rounds: { type: "string", default: "5" },
    attacks: { type: "string" },
  },
});
const seconds = Number(values.seconds);
const rounds = Number(values.rounds);
const cooldownSeconds = 1;
const requestsPerSecond = 200;
const p999LimitMs = 300;
const known = [
  "slow-loris",
  "slow-loris-spread",
  "half-open",
  "tls-dribble",
  "guesses",
  "oversized",
  "compressed",
  "fragments",
];
const attacks = values.attacks?.split(",") ?? known;

const kvctl = fileURLToPath(new URL("../../dist/bin/kvctl.js", import.meta.url));
const base = mkdtempSync(join(tmpdir(), "everwrite-adversary-"));
const token = randomBytes(32).toString("base64url");
const children = [];
const contexts = new Map();
try {
  process.exitCode = await run();
} finally {
  for (const child of children) child.kill("SIGKILL");
  rmSync(base, { recursive: true, force: true, maxRetries: 5 });
}

async function run() {
  for (const args of [["create-ca"], ["create-node", "127.0.0.1"]]) {
    execFileSync(process.execPath, [kvctl, "cert", ...args, "--dir", base], { stdio: "ignore" });
  }
  const node = await startNode();
  const ca = readFileSync(join(base, "ca.crt"), "utf8");
  const client = await connect(node, { token, tls: { ca } });
  await runLoad(client, 2);
  const baseline = [];
  const byAttack = new Map(attacks.map((attack) => [attack, []]));
  for (let round = 0; round < rounds; round++) {
    for (const attack of attacks) {
      baseline.push(await runLoad(client, seconds));
      const attacker = await startAttacker({
        attack,
        address: node,
        token,
        lowPriority: true,
      });
      byAttack.get(attack).push(await runLoad(client, seconds));
      attacker.kill("SIGKILL");
      // Discard these latencies: the node is still closing the attacker's sockets.
      await runLoad(client, cooldownSeconds);
    }
  }
  await client.close();
  return report(baseline, byAttack);
}

function report(baseline, byAttack) {
  const rate = `${requestsPerSecond} requests/s, ${rounds} rounds of ${seconds} s`;
  console.log(`${rate}; latency in ms, median of the rounds`);
  console.log(formatRow("", "p50", "p99", "p99.9", "failed"));
  const row = (name, measured) => {
    const p99 = median(measured.map((one) => one.p99));
    const p999 = median(measured.map((one) => one.p999));
    const p50 = median(measured.map((one) => one.p50));
    const failed = measured.reduce((sum, one) => sum + one.failed, 0);
    console.log(formatRow(name, p50.toFixed(1), p99.toFixed(1), p999.toFixed(1), failed));
    return { p999, failed };
  };
  row("baseline", baseline);
  const missed = [...byAttack].filter(([name, measured]) => {
    const { p999, failed } = row(name, measured);
    return failed > 0 || p999 >= p999LimitMs;
  });
  if (missed.length > 0) console.log(`FAILED: ${missed.map(([name]) => name).join(", ")}`);
  return missed.length > 0 ? 1 : 0;
}

/** Open-loop load: sends requests at a fixed rate without waiting for replies. */
async function runLoad(client, seconds) {
  const total = seconds * requestsPerSecond;
  const latencies = [];
  const pending = [];
  let failed = 0;
  const startedAt = performance.now();
  for (let i = 0; i < total; i++) {
    const due = startedAt + (i * 1000) / requestsPerSecond;
    const wait = due - performance.now();
    if (wait > 0) await new Promise((resolve) => setTimeout(resolve, wait));
    const key = `key-${(i >> 1) % 100}`;
    const call = i % 2 === 0 ? client.get(key) : client.put(key, `value ${i}`, putOptions(i));
    pending.push(
      call.then(
        (answer) => {
          latencies.push(performance.now() - due);
          contexts.set(key, answer.context);
        },
        () => {
          failed += 1;
        },
      ),
    );
  }
  await Promise.all(pending);
  latencies.sort((a, b) => a - b);
  const percentile = (share) => latencies[Math.floor(share * (latencies.length - 1))] ?? Number.NaN;
  return { p50: percentile(0.5), p99: percentile(0.99), p999: percentile(0.999), failed };
}

function putOptions(i) {
  const known = contexts.get(`key-${(i >> 1) % 100}`);
  return known === undefined ? {} : { context: known };
}

async function startNode() {
  const sha256 = createHash("sha256").update(token).digest("hex");
  const tokens = { tokens: [{ name: "bench", role: "write", sha256 }] };
  writeFileSync(join(base, "tokens.json"), JSON.stringify(tokens), { mode: 0o600 });
  const node = await serve([
    ...["--data", join(base, "n1"), "--listen", "127.0.0.1:0", "--n", "1"],
    ...["--durability", "os", "--log-level", "silent"],
    ...["--tls-cert", join(base, "node.crt"), "--tls-key", join(base, "node.key")],
    ...["--tls-ca", join(base, "ca.crt"), "--token-file", join(base, "tokens.json")],
  ]);
  children.push(node.child);
  return node.address;
}

/** Starts the attacker process. Resolves when the attacker has opened its connections. */
function startAttacker(task) {
  const child = fork(fileURLToPath(new URL("../support/attacker.mjs", import.meta.url)));
  children.push(child);
  child.send(task);
  return new Promise((resolve, reject) => {
    child.once("message", () => resolve(child));
    child.once("exit", () => reject(new Error("the attacker process exited early")));
  });
}

function formatRow(name, ...numbers) {
  return name.padEnd(20) + numbers.map((number) => String(number).padStart(8)).join("");
}

function median(numbers) {
  const sorted = [...numbers].sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length / 2)] ?? Number.NaN;
}
