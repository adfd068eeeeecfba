/** Dispatches the commands of `npm run bench` and `kvctl bench`. */
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { fileURLToPath } from "node:url";
import { type ConnectOptions, clusterCodes, isClusterError } from "../src/index.ts";
import { runOnEndpoints } from "./cluster/endpoints.ts";
import { runCluster } from "./cluster/suite.ts";
import { type Choices, parseChoices, usage } from "./engine/options.ts";
import { measure } from "./engine/suite.ts";
import { UsageError } from "./lib/arguments.ts";
import { cleanUpAtExit } from "./lib/cleanup.ts";
import type { BenchOutput } from "./lib/output.ts";
import { chartOf } from "./report/chart.ts";
import { compareReports } from "./report/compare.ts";
import { readReport } from "./report/report.ts";

/** Runs a benchmark command and returns its exit code. `credentials` apply only to `-e`. */
export async function runBench(
  argv: readonly string[],
  output: BenchOutput,
  credentials: ConnectOptions = {},
): Promise<number> {
  const cleanUpNoMore = cleanUpAtExit();
  try {
    if (argv.some((word) => /^(-e|--endpoints($|=))/.test(word))) {
      return await runOnEndpoints(argv, output, credentials);
    }
    if (argv[0] === "cluster") return await runCluster(argv.slice(1), output);
    const choices = parseChoices(argv);
    if (choices === undefined) {
      output.print(usage);
      return 0;
    }
    const [first = "", second = ""] = choices.operands;
    switch (choices.command) {
      case "compare":
        return compareReports(readReport(first), readReport(second), output.print);
      case "chart":
        output.note(`saved ${drawChart(first, choices)}`);
        return 0;
      default:
        return await measure(choices, argv, output);
    }
  } catch (error) {
    output.note(error instanceof Error ? error.message : String(error));
    if (isClusterError(error)) return clusterCodes[error.code].exit;
    return error instanceof UsageError ? 2 : 1;
  } finally {
    cleanUpNoMore();
  }
}

/** Writes the chart and returns its path. In a checkout, the default is the manual's chart. */
function drawChart(path: string, { out, chosen }: Choices): string {
  const sources = new URL("../../bench/", import.meta.url);
  const isCheckout = existsSync(new URL("run.ts", sources));
  const usual = isCheckout ? fileURLToPath(new URL("chart.svg", sources)) : "everwrite-bench.svg";
  const target = out ?? usual;
  const drawn = chartOf(readReport(path), chosen);
  mkdirSync(dirname(target), { recursive: true });
  writeFileSync(target, drawn);
  return target;
}
