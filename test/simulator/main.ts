/** `npm run sim`: the command line for randomized runs. See run.ts. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { leanSeconds } from "./consistent/lean-run.ts";
import { faultKindNames } from "./faults/catalog.ts";
import { Operator } from "./operator.ts";
import { reproCommand } from "./reproduce.ts";
import { type RunOptions, runSeed, type SimResult } from "./run.ts";
import { shrink } from "./shrink.ts";

const { values } = parseArgs({
  options: {
    seed: { type: "string", default: "1" },
    /** Number of consecutive seeds to run. */
    seeds: { type: "string", default: "1" },
    nodes: { type: "string" },
    /** Default: 60, or 8 with `--consistent`. */
    seconds: { type: "string" },
    clients: { type: "string" },
    "basic-workload": { type: "boolean" },
    consistent: { type: "boolean" },
    /** Default: 2 for every eighth seed, which uses the default GC settings, and otherwise 0. */
    "idle-days": { type: "string" },
    without: { type: "string" },
    script: { type: "string" },
    "until-event": { type: "string" },
    /** Minimizes a failing run and saves it in test/simulator/corpus under `--name`. */
    shrink: { type: "boolean", default: false },
    name: { type: "string" },
    /** Runs the remaining seeds even after a seed fails. */
    all: { type: "boolean", default: false },
  },
});

const runsMax = 200;
const print = (line: string): void => void process.stdout.write(`${line}\n`);
const parseNumber = (text: string | undefined): number | undefined =>
  text === undefined ? undefined : Number(text);
const parseList = (text: string | undefined): string[] | undefined =>
  text?.split(",").filter((word) => word !== "");

const without = parseList(values.without);
const known = faultKindNames(new Operator());
for (const name of without ?? []) {
  if (known.includes(name)) continue;
  print(`unknown fault kind ${name}; use one of ${known.join(", ")}`);
  process.exit(2);
}

let seed = Number(values.seed);
process.on("unhandledRejection", (error) => {
  print(`seed ${seed}: FAILED, unhandled rejection`);
  print(error instanceof Error ? (error.stack ?? error.message) : String(error));
  print(`repeat with: ${reproCommand(optionsOf(seed))}`);
  process.exit(1);
});

const totals = { seeds: 0, checkedSeeds: 0, histories: 0, calls: 0 };
const end = seed + Number(values.seeds);
for (; seed < end; seed++) {
  const options = optionsOf(seed);
  const outcome = await runAndReport(options);
  if (outcome.violations.length === 0) continue;
  print(`repeat with: ${reproCommand(options)}`);
  process.exitCode = 1;
  if (values.shrink) await shrinkAndSave(options);
  if (!values.all) break;
}
print(
  `checked ${totals.histories} histories of consistent keys, with ${totals.calls} completed calls, ` +
    `in ${totals.checkedSeeds} of ${totals.seeds} seeds`,
);

function optionsOf(one: number): RunOptions {
  return {
    seed: one,
    nodes: parseNumber(values.nodes),
    seconds: parseNumber(values.seconds) ?? (values.consistent ? leanSeconds : 60),
    consistent: values.consistent,
    clients: parseNumber(values.clients),
    basicWorkload: values["basic-workload"],
    idleDays: parseNumber(values["idle-days"]) ?? (one % 8 === 2 && !values.consistent ? 2 : 0),
    without,
    script: parseList(values.script),
    eventsMax: parseNumber(values["until-event"]),
  };
}

async function runAndReport(options: RunOptions): Promise<SimResult> {
  const before = process.cpuUsage();
  const outcome = await runSeed(options);
  const { user, system } = process.cpuUsage(before);
  const { cluster, history, clients, report, injected, violations, convergedMs, allowsDataLoss } =
    outcome;
  // CPU time of all threads, which is independent of other load on the machine.
  const cpuSeconds = (user + system) / 1e6;
  const simulatedSeconds = (cluster.timeline.now - cluster.timeline.start) / 1_000;
  if (violations.length > 0 || options.eventsMax !== undefined) print(report);
  for (const line of cluster.trace.lines) print(line);
  for (const violation of violations) print(`VIOLATION ${violation}`);
  const acked = history.filter(({ outcome: how }) => how === "acked").length;
  const answered = clients.reduce((sum, client) => sum + client.answered, 0);
  const sets = clients.reduce((sum, client) => sum + client.acknowledgedSets, 0);
  const batches = cluster.monitor.multiKeyBatches;
  const calls = outcome.consistentHistories.flat();
  const completed = calls.filter((call) => call.outcome === "ok" || call.outcome === "refused");
  totals.seeds += 1;
  if (!allowsDataLoss && calls.length > 0) {
    totals.checkedSeeds += 1;
    totals.histories += outcome.consistentHistories.length;
    totals.calls += completed.length;
  }
  const ordinaryWorkloads = [
    `${answered} operations answered, ${acked} of ${history.length} writes acknowledged`,
    `${sets} sets acknowledged`,
    `${outcome.realClientSteps} steps of real clients`,
    `${batches.reads} read and ${batches.writes} write batches with several keys`,
  ];
  print(
    [
      `seed ${options.seed}: ${violations.length === 0 ? "ok" : "FAILED"}`,
      allowsDataLoss ? "data loss allowed" : "no data loss allowed",
      `${injected.length} faults, ${cluster.timeline.eventCount} events`,
      `${simulatedSeconds.toFixed(0)} s simulated in ${cpuSeconds.toFixed(1)} s of CPU time`,
      ...(options.consistent ? [] : ordinaryWorkloads),
      `${completed.length} of ${calls.length} consistent calls completed`,
      `converged after ${((convergedMs ?? Number.NaN) / 1_000).toFixed(1)} s`,
      `trace ${cluster.trace.digest()}`,
    ].join(", "),
  );
  return outcome;
}

async function shrinkAndSave(options: RunOptions): Promise<void> {
  const shrunk = await shrink(options, { run: runSeed, runsMax, log: print });
  if (shrunk === undefined) return print("the failure did not reproduce");
  const { options: run, violations, runs } = shrunk;
  const path = join("test", "simulator", "corpus", `${values.name ?? `seed-${run.seed}`}.json`);
  const why = `found by seed ${options.seed}: ${violations[0]?.split("\n")[0] ?? ""}`;
  writeFileSync(path, `${JSON.stringify({ why, run }, undefined, 2)}\n`);
  print(`after ${runs} runs: ${reproCommand(run)}`);
  for (const violation of violations) print(`VIOLATION ${violation}`);
  print(`saved as ${path}`);
}
