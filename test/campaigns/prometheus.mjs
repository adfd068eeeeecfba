/**
 * `npm run campaign -- prometheus` checks examples/monitoring/ against a real Prometheus, which
 * must be on the PATH. Prometheus scrapes three local nodes. Every dashboard query must return
 * data, killing a node must fire the alerts, and restarting it must resolve them. Takes about a
 * minute.
 */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../../dist/src/index.js";

if (spawnSync("prometheus", ["--version"]).status !== 0) {
  console.error("prometheus is not on the PATH; on Debian, run `apt-get install prometheus`");
  process.exit(2);
}

const examples = join(import.meta.dirname, "../../examples/monitoring");
const kvctl = join(import.meta.dirname, "../../dist/bin/kvctl.js");
const directory = mkdtempSync(join(tmpdir(), "everwrite-prometheus-"));
const children = [];
// The latency and error rate alerts use 5-minute windows, so they can stay pending after an outage.
const noAlerts = 'absent(ALERTS{alertname!~"EverwriteHighLatency|EverwriteHighErrorRate"})';
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(130));

const seed = await startNode("n1");
const nodes = [seed, await startNode("n2", seed), await startNode("n3", seed)];
const prometheusUrl = await startPrometheus();
const client = await connect(seed.address);

await waitFor("sum(everwrite_ready) == 3 and max(everwrite_transfers) == 0");
await waitFor(noAlerts);
const { panels } = JSON.parse(readFileSync(join(examples, "grafana-dashboard.json"), "utf8"));
const dashboardQueries = panels.flatMap(({ targets }) => targets.map(({ expr }) => expr));
const variables = { $job: "everwrite", $instance: ".*", $__rate_interval: "1m" };
for (const expr of dashboardQueries)
  await waitFor(expr.replace(/\$\w+/g, (name) => variables[name]));

console.log("killing node 3");
nodes[2].child.kill("SIGKILL");
await waitFor(
  `ALERTS{alertname="EverwriteNodeDown", alertstate="firing", instance="${nodes[2].address}"}`,
);
await waitFor('ALERTS{alertname="EverwriteMemberUnreachable", alertstate="firing"}');
await waitFor("sum(everwrite_hints_pending) > 0");

console.log("restarting node 3");
await startNode("n3", seed);
await waitFor("sum(everwrite_hints_delivered_total) > 0 and sum(everwrite_hints_pending) == 0");
await waitFor(noAlerts);
await client.close();
console.log(`passed: ${dashboardQueries.length} dashboard queries, alerts fired and resolved`);
process.exit(0);

function launch(program, args) {
  const child = spawn(program, args, { cwd: directory, stdio: ["ignore", "pipe", "inherit"] });
  children.push(child);
  return child;
}

/** Starts a node on a free port. A restarted node reuses its previous port. */
async function startNode(name, seedNode) {
  const flags = ["--data", name, "--listen", "127.0.0.1:0", "--log-level", "error", "--json"];
  if (seedNode !== undefined) flags.push("--join", seedNode.address);
  const child = launch(process.execPath, [kvctl, "serve", ...flags]);
  for await (const line of createInterface(child.stdout)) {
    return { child, address: JSON.parse(line).address };
  }
  throw new Error(`node ${name} exited during startup`);
}

/** Runs the example configuration, with only its targets replaced. Returns the base URL. */
async function startPrometheus() {
  const targets = JSON.stringify(nodes.map(({ address }) => address));
  const example = readFileSync(join(examples, "prometheus.yml"), "utf8");
  const config = example.replace(/targets: \[.*\]/, `targets: ${targets}`);
  assert.notEqual(config, example, "the example has no list of targets");
  writeFileSync(join(directory, "prometheus.yml"), config);
  copyFileSync(join(examples, "alerts.yml"), join(directory, "alerts.yml"));
  const reservation = createServer().listen(0, "127.0.0.1");
  await once(reservation, "listening");
  const address = `127.0.0.1:${reservation.address().port}`;
  await once(reservation.close(), "close");
  launch("prometheus", [
    "--config.file=prometheus.yml",
    "--storage.tsdb.path=tsdb",
    `--web.listen-address=${address}`,
    "--log.level=error",
  ]);
  return `http://${address}`;
}

/** Sends requests to the cluster until the PromQL query returns a number. */
async function waitFor(query) {
  const startedAt = performance.now();
  for (let i = 0; !(await returnsData(query)); i++) {
    assert(performance.now() - startedAt < 120_000, `no data after 2 minutes: ${query}`);
    await client.set(`key-${i}`, "value");
    await sleep(200);
  }
  console.log(`ok after ${((performance.now() - startedAt) / 1000).toFixed(0)} s: ${query}`);
}

async function returnsData(query) {
  const url = `${prometheusUrl}/api/v1/query?${new URLSearchParams({ query })}`;
  // While Prometheus starts, it refuses connections and then answers 503.
  const response = await fetch(url).catch(() => undefined);
  if (response === undefined || response.status === 503) return false;
  const { data, error } = await response.json();
  assert.equal(error, undefined, `${query}: ${error}`);
  return data.result.some(({ value }) => Number.isFinite(Number(value[1])));
}
