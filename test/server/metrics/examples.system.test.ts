/** Checks a node's metrics, examples/monitoring/ and the manual against each other and promtool. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { spawnSync } from "../../support/blocking-spawn.mjs";
import { root } from "../../support/root.ts";
import { waitFor } from "../../support/wait-for.mjs";
import { NodeFixture } from "../node-fixture.ts";
import { scrapeText } from "./scrape.ts";

const skipPromtool =
  process.env["CI"] !== "true" && spawnSync("promtool", ["--version"]).status !== 0;
if (skipPromtool) {
  process.stderr.write(
    "Skipping promtool checks: install Prometheus to put promtool on the PATH.\n",
  );
}

const fixture = new NodeFixture();
const read = (path: string): string => readFileSync(join(root, path), "utf8");
let metrics = "";

beforeAll(async () => {
  const node = await fixture.start("a", { n: 1 });
  await (await fixture.connect(node)).set("key", "value");
  // The metrics of links have no series without a peer.
  await fixture.start("b", { join: [node.address] });
  await waitFor("a round trip", async () => {
    metrics = await scrapeText(node);
    return metrics.includes("everwrite_peer_round_trip_seconds{");
  });
});
afterAll(() => fixture.close());

test.each(["alerts.yml", "grafana-dashboard.json"])("%s uses only exported metrics", (file) => {
  const used = read(`examples/monitoring/${file}`).match(/\b(everwrite|process|nodejs)_\w+/g);
  const exported = new Set(metrics.match(/^\w+/gm));
  expect(used?.filter((name) => !exported.has(name))).toEqual([]);
});

test("every error code of the alert rules is exported at 0 before its first error", () => {
  const codes = /code=~"([^"]+)"/.exec(read("examples/monitoring/alerts.yml"))![1]!.split("|");
  for (const code of codes)
    expect(metrics).toContain(
      `everwrite_requests_total{protocol="http",op="put",code="${code}"} 0`,
    );
});

test("the manual lists every metric and alert", () => {
  const manual = read("docs/metrics.md");
  const sources = metrics + read("examples/monitoring/alerts.yml");
  const names = sources.match(/(?<=# TYPE |alert: )\w+/g);
  expect(names?.filter((name) => !manual.includes(name))).toEqual([]);
});

describe.skipIf(skipPromtool)("promtool", () => {
  function expectSuccess(args: readonly string[], input = ""): void {
    const result = spawnSync("promtool", args, { cwd: root, input, encoding: "utf8" });
    expect(result.status, result.error?.message ?? result.stdout + result.stderr).toBe(0);
  }

  test("accepts the metrics without lint warnings", () => {
    expectSuccess(["check", "metrics"], metrics);
  });

  test("accepts the example configuration and its rules", () => {
    expectSuccess(["check", "config", "examples/monitoring/prometheus.yml"]);
  });

  test("fires each alert for a faulty cluster and not for a healthy one", () => {
    expectSuccess(["test", "rules", "test/server/metrics/alerts.test.yml"]);
  });
});
