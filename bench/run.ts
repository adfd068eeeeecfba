/** The commands of `kvctl bench`. They measure only Everwrite, and install nothing. */
import type { ConnectOptions } from "../src/index.ts";
import { ycsbCommand } from "./cluster/endpoints.ts";
import { noPeers } from "./engine/engines.ts";
import { engineBenchmark } from "./engine/suite.ts";
import { type BenchOutput, type BenchProgram, runProgram } from "./lib/commands.ts";
import { compareCommand } from "./report/compare.ts";

const program: BenchProgram = {
  name: "kvctl bench",
  commands: [engineBenchmark(noPeers), ycsbCommand, compareCommand],
  hint: "The other benchmarks run in a checkout of Everwrite's repository: npm run bench -- -h",
  hasFullHelp: true,
};

/** Runs a command and returns its exit code. `credentials` apply only to `-e`. */
export function runBench(
  argv: readonly string[],
  output: BenchOutput,
  credentials?: ConnectOptions,
): Promise<number> {
  return runProgram(program, argv, output, credentials);
}
