/**
 * `npm run campaign -- prometheus` checks examples/monitoring/ against a real Prometheus, which
 * must be on the PATH. Prometheus scrapes three local nodes. Every dashboard query must return
 * data, killing a node must fire the alerts, and restarting it must resolve them. Takes about a
 * minute.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect } from "../../dist/src/index.js";
import { freePorts } from "../compat/ports.mjs";
import { serve, TestProcess } from "../support/kvctl-process.mjs";
import { waitFor } from "../support/wait-for.mjs";

if (spawnSync("prometheus", ["--version"]).status !== 0) {
  console.error("prometheus is not on the PATH; on Debian, run `apt-get install prometheus`");
  process.exit(2);
}

const examples = join(import.meta.dirname, "../../examples/monitoring");
const directory = mkdtempSync(join(tmpdir(), "everwrite-prometheus-"));
const spawnOptions = { cwd: directory, stdio: ["ignore", "pipe", "inherit"] };
// The latency and error rate alerts use 5-minute windows, so they can stay pending after an outage.
const noAlerts = 'absent(ALERTS{alertname!~"EverwriteHighLatency|EverwriteHighErrorRate"})';
process.on("exit", () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }));
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(130));

const seed = await startNode("n1");
const nodes = [seed, await startNode("n2", seed), await startNode("n3", seed)];
const prometheusUrl = await startPrometheus();
const client = await connect(seed.address);

await waitForData("sum(everwrite_ready) == 3 and max(everwrite_transfers) == 0");
await waitForData(noAlerts);
const { panels } = JSON.parse(readFileSync(join(examples, "grafana-dashboard.json"), "utf8"));
const dashboardQueries = panels.flatMap(({ targets }) => targets.map(({ expr }) => expr));
const variables = { $job: "everwrite", $instance: ".*", $__rate_interval: "1m" };
for (const expr of dashboardQueries)
  await waitForData(expr.replace(/\$\w+/g, (name) => variables[name]));

console.log("killing node 3");
await nodes[2].end("SIGKILL");
await waitForData(
  `ALERTS{alertname="EverwriteNodeDown", alertstate="firing", instance="${nodes[2].address}"}`,
);
await waitForData('ALERTS{alertname="EverwriteMemberUnreachable", alertstate="firing"}');
await waitForData("sum(everwrite_hints_pending) > 0");

console.log("restarting node 3");
await startNode("n3", seed);
await waitForData("sum(everwrite_hints_delivered_total) > 0 and sum(everwrite_hints_pending) == 0");
await waitForData(noAlerts);
await client.close();
console.log(`passed: ${dashboardQueries.length} dashboard queries, alerts fired and resolved`);
process.exit(0);

/** Starts a node on a free port. A restarted node reuses its previous port. */
function startNode(name, seedNode) {
  const flags = ["--data", name, "--listen", "127.0.0.1:0", "--log-level", "error"];
  if (seedNode !== undefined) flags.push("--join", seedNode.address);
  return serve(flags, spawnOptions);
}

/** Runs the example configuration, with only its targets replaced. Returns the base URL. */
async function startPrometheus() {
  const targets = JSON.stringify(nodes.map(({ address }) => address));
  const example = readFileSync(join(examples, "prometheus.yml"), "utf8");
  const config = example.replace(/targets: \[.*\]/, `targets: ${targets}`);
  assert.notEqual(config, example, "the example has no list of targets");
  writeFileSync(join(directory, "prometheus.yml"), config);
  copyFileSync(join(examples, "alerts.yml"), join(directory, "alerts.yml"));
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=error"];
  new TestProcess(["prometheus", ...flags, `--web.listen-address=${address}`], spawnOptions);
  return `http://${address}`;
}

/** Sends requests to the cluster until the PromQL query returns a number. */
async function waitForData(query) {
  const startedAt = performance.now();
  let i = 0;
  const hasData = () => client.set(`key-${i++}`, "value").then(() => returnsData(query));
  await waitFor(`data from ${query}`, hasData, { intervalMs: 200 });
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
