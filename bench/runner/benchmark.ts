/**
 * The runner of every benchmark that starts its own databases. It provides the data directory and
 * the result file, describes the machine, warns of conditions that distort results, and sets the
 * exit code.
 */
import { mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { withTempDirectory } from "../lib/cleanup.ts";
import type { BenchCommand, BenchOutput, CommandContext } from "../lib/commands.ts";
import { type OptionsOf, optional, type ParameterSet } from "../lib/options.ts";
import {
  captureEnvironment,
  describeEnvironment,
  environmentWarnings,
  watchStealTime,
} from "../report/environment.ts";
import { type ReportSections, ReportWriter } from "../report/report.ts";

export interface Run extends BenchOutput {
  /** An empty directory, which the runner removes afterwards. */
  readonly directory: string;
  /** Reports the start of a step, with the elapsed time. */
  step(name: string): void;
  /** Adds lines to the notes below the results. */
  footnote(...lines: readonly string[]): void;
  /** Adds results to the file of `--json`. */
  save(sections: Partial<ReportSections>): void;
  /** Reports a failure and continues. The command then exits 1. */
  fail(problem: string): void;
}

export interface Benchmark<P extends ParameterSet> {
  readonly name: string;
  readonly summary: string;
  readonly parameters: P;
  /** Set if the benchmark calls `save`. Adds the option `--json`. */
  readonly savesResults?: true;
  /** Set if the benchmark reads /proc. */
  readonly needsLinux?: true;
  /** Throws `UsageError` if the options contradict each other. */
  check?(options: OptionsOf<P>): void;
  measure(options: OptionsOf<P>, run: Run): Promise<void>;
}

export const jsonOption = optional("--json <file>", "save the results for bench compare", String);
export const directoryOption = optional(
  "--dir <directory>",
  "where to create the databases (default: the system's temporary directory)",
  String,
);

interface RunnerOptions {
  readonly parentDirectory: string | undefined;
  readonly json?: string | undefined;
}

export function defineBenchmark<P extends ParameterSet>(benchmark: Benchmark<P>): BenchCommand {
  const { name, summary, parameters, savesResults } = benchmark;
  return {
    name,
    summary,
    parameters: {
      ...parameters,
      parentDirectory: directoryOption,
      ...(savesResults && { json: jsonOption }),
    },
    // The options are the values of the parameters above.
    run: (options, context) =>
      runBenchmark(benchmark, options as OptionsOf<P> & RunnerOptions, context),
  };
}

async function runBenchmark<P extends ParameterSet>(
  benchmark: Benchmark<P>,
  options: OptionsOf<P> & RunnerOptions,
  { print, note, commandLine }: CommandContext,
): Promise<number> {
  const { json, parentDirectory = tmpdir() }: RunnerOptions = options;
  benchmark.check?.(options);
  if (benchmark.needsLinux && process.platform !== "linux")
    throw new Error(`bench ${benchmark.name} reads /proc, so it needs Linux`);
  mkdirSync(parentDirectory, { recursive: true });
  const environment = captureEnvironment();
  const results = new ReportWriter(json, { command: commandLine, environment });
  print(describeEnvironment(environment));
  for (const warning of environmentWarnings(environment)) print(`warning: ${warning}`);
  const stealWarnings = watchStealTime();
  const startedAt = performance.now();
  const failures = new Set<string>();
  await withTempDirectory(parentDirectory, (directory) =>
    benchmark.measure(options, {
      directory,
      print,
      note,
      step: (name) => note(`[${Math.round((performance.now() - startedAt) / 1000)} s] ${name}`),
      footnote: (...notes) => results.add({ notes }),
      save: (sections) => results.add(sections),
      fail: (problem) => void failures.add(problem),
    }),
  );
  for (const line of results.report.notes) print(`- ${line}`);
  for (const warning of stealWarnings()) print(`warning: ${warning}`);
  for (const problem of failures) print(`failed: ${problem}`);
  if (json !== undefined) note(`saved ${json}`);
  return failures.size === 0 ? 0 : 1;
}
