/** Dispatches the commands of `npm run bench` and `kvctl bench`. */

import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { fileURLToPath } from "node:url";
import { type ConnectOptions, clusterCodes, isClusterError } from "../src/index.ts";
import { runCpuSuite } from "./cluster/cpu/suite.ts";
import { runOnEndpoints } from "./cluster/endpoints.ts";
import { runRedisSuite } from "./cluster/redis/suite.ts";
import { runScaleSuite } from "./cluster/scale/suite.ts";
import { runScaleOutSuite } from "./cluster/scale-out/suite.ts";
import { runClusterSuite } from "./cluster/suite.ts";
import { runWatchSuite } from "./cluster/watch/suite.ts";
import { type BenchOptions, benchUsage, parseBenchOptions } from "./engine/options.ts";
import { runEngineSuite } from "./engine/suite.ts";
import { UsageError } from "./lib/arguments.ts";
import { installExitCleanup } from "./lib/cleanup.ts";
import type { BenchOutput } from "./lib/output.ts";
import { runOpenSuite } from "./open/suite.ts";
import { runPublishSuite } from "./publish/suite.ts";
import { renderBenchChart } from "./report/chart.ts";
import { compareReports } from "./report/compare.ts";
import { readReport } from "./report/report.ts";
import { runSizingSuite } from "./sizing/suite.ts";

/** Runs a benchmark command and returns its exit code. `credentials` apply only to `-e`. */
export async function runBench(
  argv: readonly string[],
  output: BenchOutput,
  credentials: ConnectOptions = {},
): Promise<number> {
  const uninstallCleanup = installExitCleanup();
  try {
    if (argv.some((word) => /^(-e|--endpoints($|=))/.test(word))) {
      return await runOnEndpoints(argv, output, credentials);
    }
    if (argv[0] === "cluster") return await runClusterSuite(argv.slice(1), output);
    if (argv[0] === "cpu") return await runCpuSuite(argv.slice(1), output);
    if (argv[0] === "scale") return await runScaleSuite(argv.slice(1), output);
    if (argv[0] === "scale-out") return await runScaleOutSuite(argv.slice(1), output);
    if (argv[0] === "sizing") return await runSizingSuite(argv.slice(1), output);
    if (argv[0] === "redis") return await runRedisSuite(argv.slice(1), output);
    if (argv[0] === "open") return await runOpenSuite(argv.slice(1), output);
    if (argv[0] === "watch") return await runWatchSuite(argv.slice(1), output);
    if (argv[0] === "publish")
      return await runPublishSuite(argv.slice(1), output, (words) => runBench(words, output));
    const options = parseBenchOptions(argv);
    if (options === undefined) {
      output.print(benchUsage);
      return 0;
    }
    const [first = "", second = ""] = options.operands;
    switch (options.command) {
      case "compare":
        return compareReports(readReport(first), readReport(second), output.print);
      case "chart":
        output.note(`saved ${drawChart(first, options)}`);
        return 0;
      default:
        return await runEngineSuite(options, argv, output);
    }
  } catch (error) {
    output.note(error instanceof Error ? error.message : String(error));
    if (isClusterError(error)) return clusterCodes[error.code].exit;
    return error instanceof UsageError ? 2 : 1;
  } finally {
    uninstallCleanup();
  }
}

/** Writes the chart and returns its path. In a git checkout, the default is docs/chart.svg. */
function drawChart(path: string, { out, selectedWorkloads }: BenchOptions): string {
  const sources = new URL("../../bench/", import.meta.url);
  const isCheckout = existsSync(new URL("run.ts", sources));
  const defaultPath = isCheckout
    ? fileURLToPath(new URL("../docs/chart.svg", sources))
    : "everwrite-bench.svg";
  const target = out ?? defaultPath;
  const svg = renderBenchChart(readReport(path), selectedWorkloads);
  mkdirSync(dirname(target), { recursive: true });
  writeFileSync(target, svg);
  return target;
}
