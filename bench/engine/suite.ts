/** Runs the selected engine benchmarks, then prints and saves the results. */

import { mkdirSync, statfsSync } from "node:fs";
import { tmpdir } from "node:os";
import { UsageError } from "../lib/arguments.ts";
import { histogramPackage, sampledOneIn } from "../lib/latency.ts";
import { lacking } from "../lib/measurement.ts";
import { type BenchOutput, duration, Progress } from "../lib/output.ts";
import { installPeers, installTools, usePeersDirectory } from "../lib/peers.ts";
import { describeEnvironment, environmentNow, warnings, watchHost } from "../report/environment.ts";
import { type Report, Results } from "../report/report.ts";
import { bytes, costsTable, factsTable, ours, ratesTable } from "../report/table.ts";
import { diskBytesAtMost } from "./estimate.ts";
import { microPackage } from "./micro/harness.ts";
import { microTable, runMicro } from "./micro/runner.ts";
import type { Choices } from "./options.ts";
import { runSuite } from "./rounds.ts";
import { playScene } from "./scenario-runner.ts";
import { type Program, programOf, programSeconds } from "./schedule.ts";
import type { TargetInfo } from "./target.ts";
import { allTargets } from "./targets/all.ts";

interface Engines {
  readonly targets: readonly TargetInfo[];
  /** Maps an engine name to the reason why the engine could not be installed. */
  readonly unavailable: ReadonlyMap<string, string>;
  readonly available: readonly TargetInfo[];
}

const longSeconds = 3600;

/** Resolves to the exit code: 1 if an Everwrite benchmark failed. */
export async function measure(
  choices: Choices,
  argv: readonly string[],
  output: BenchOutput,
): Promise<number> {
  const { json, peersDirectory, directory = tmpdir() } = choices;
  const { note, print, command } = output;
  if (peersDirectory !== undefined) usePeersDirectory(peersDirectory);
  const program = programOf(choices);
  const engines = installFor(program, choices, note);
  const seconds = programSeconds(program, choices, engines.available);
  if (seconds === 0)
    throw new UsageError("the selected workloads support only one caller; use --callers 1");
  mkdirSync(directory, { recursive: true });
  const environment = environmentNow();
  const notes = notesOf(engines.targets, engines.unavailable, choices);
  const results = new Results(json, {
    command: `${command} ${argv.join(" ")}`.trim(),
    environment,
    notes,
  });
  note(`estimated duration: ${duration(seconds)}; ${diskNeeded(program, directory)}`);
  if (seconds > longSeconds)
    note("to shorten the run, use --rounds, --seconds, --n, --peers or --workloads");
  print(describeEnvironment(environment));
  for (const warning of warnings(environment)) print(`warning: ${warning}`);
  const disturbances = watchHost();
  await run({ program, choices, engines, directory, results, output }, new Progress(seconds, note));
  for (const line of disturbances()) print(`warning: ${line}`);
  if (json !== undefined) note(`saved ${json}`);
  const failures = failuresOf(results.report);
  for (const failure of new Set(failures)) note(failure);
  return failures.some((failure) => failure.startsWith(`${ours}:`)) ? 1 : 0;
}

interface Run {
  readonly program: Program;
  readonly choices: Choices;
  readonly engines: Engines;
  readonly directory: string;
  readonly results: Results;
  readonly output: BenchOutput;
}

async function run(
  { program, choices, engines, directory, results, output }: Run,
  progress: Progress,
): Promise<void> {
  const { note, print } = output;
  const { suites, sizes, scenes } = program;
  if (suites.length > 0) {
    results.add({ micro: await runMicro(suites, progress) });
    print(`\n${microTable(results.report.micro)}`.trimEnd());
  }
  if (sizes.length > 0) {
    const { targets, unavailable } = engines;
    const where = { directory, say: note, progress };
    const onRows = (rows: Report["rows"]): void => results.add({ rows });
    await runSuite({ ...choices, sizes, targets, unavailable, ...where, onRows });
    const { report } = results;
    print(`\n${ratesTable(report)}\n${costsTable(report)}`);
    for (const line of report.notes) print(`- ${line}`);
  }
  for (const scene of scenes) {
    const { rounds } = choices;
    const names = engines.available.map(({ name }) => name);
    const where = { rounds, directory, progress, engines: names };
    const played = await playScene({ ...scene, ...where });
    results.add({ scenes: [played] });
    print(`\n${factsTable(played).trimEnd()}`);
  }
}

/** Installs the measurement tools, and the peers if the schedule compares engines. */
function installFor(
  { suites, sizes, scenes }: Program,
  { peers }: Choices,
  note: (line: string) => void,
): Engines {
  const runsEngines = sizes.length > 0 || scenes.length > 0;
  const tools = [
    ...(suites.length > 0 ? [microPackage] : []),
    ...(runsEngines ? [histogramPackage] : []),
  ];
  installTools(tools, note);
  const targets = allTargets.filter(
    ({ name, package: needs }) => needs === undefined || (runsEngines && peers.includes(name)),
  );
  const failures = installPeers(
    targets.flatMap(({ package: needs }) => needs ?? []),
    note,
  );
  const unavailable = new Map(
    targets.flatMap(({ name, package: needs }): [string, string][] => {
      const failure = needs === undefined ? undefined : failures.get(needs);
      return failure === undefined ? [] : [[name, failure]];
    }),
  );
  const available = targets.filter(({ name }) => !unavailable.has(name));
  return { targets, unavailable, available };
}

function diskNeeded({ sizes, scenes }: Program, directory: string): string {
  const needed = diskBytesAtMost([...sizes, ...scenes]);
  const text = `up to ${bytes(needed)} of disk in ${directory}`;
  if (sizes.length + scenes.length === 0) return "no disk space needed";
  const { bavail, bsize } = statfsSync(directory);
  if (bavail * bsize < needed) {
    throw new Error(
      `the run needs ${text}, but ${bytes(bavail * bsize)} is free; choose another --dir`,
    );
  }
  return text;
}

/** Returns failures as "engine: message". An unsupported operation is not a failure. */
function failuresOf({ rows, scenes }: Report): string[] {
  const ofRows = rows.flatMap(({ engines }) =>
    engines.flatMap(({ engine, absent }) =>
      absent === undefined || absent === lacking ? [] : [`${engine}: ${absent}`],
    ),
  );
  return [...ofRows, ...scenes.flatMap(({ failures }) => failures)];
}

/** Builds the notes printed below the result tables. */

export function notesOf(
  targets: readonly TargetInfo[],
  unavailable: ReadonlyMap<string, string>,
  { rounds, secondsMax }: Choices,
): string[] {
  return [
    `median (min–max) of ${rounds} interleaved rounds, one process per engine`,
    "write rates include the wait for flushes and compactions, shown as drain s",
    `*: stopped at the time limit of ${secondsMax} s`,
    "survives: the failure that an acknowledged put survives; power cut means fdatasync",
    `latency: one in ${sampledOneIn} operations is sampled; all batches and synced puts are timed`,
    "written: write_bytes of /proc/self/io: a page changed again while still dirty counts once",
    "w-amp: bytes written / key and value bytes; s-amp: disk usage / key and value bytes",
    "peak: VmHWM during the row; cpu: all threads; disk: allocated blocks",
    ...targets.flatMap(({ name, notes }) => notes.map((line) => `${name}: ${line}`)),
    ...[...unavailable].map(([name, why]) => `${name}: skipped because it ${why}`),
  ];
}
