/**
 * `npm run campaign -- soak [--hours H] [--jobs N] [--only KIND,…] [--directory DIR] [--fresh]`
 * runs the campaigns in parallel, in proportion to their goals. An interrupted soak resumes at the
 * next start. When a task fails, the soak saves its output and command, continues, and finally
 * exits 1.
 */
import { spawn, spawnSync } from "node:child_process";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { campaigns } from "./campaigns.mjs";
import { SoakState } from "./state.mjs";
import { formatSoakTable } from "./table.mjs";

const { values } = parseArgs({
  options: {
    hours: { type: "string", default: "8" },
    jobs: { type: "string", default: String(availableParallelism()) },
    only: { type: "string" },
    directory: { type: "string", default: join("node_modules", ".cache", "everwrite-soak") },
    fresh: { type: "boolean", default: false },
  },
});
const hours = Number(values.hours);
const jobs = Math.max(1, Math.floor(Number(values.jobs)) || 1);
const only = values.only?.split(",");
const chosen = campaigns.filter(({ name }) => only?.includes(name) ?? true);
/** Time between SIGINT and SIGKILL when a task is terminated. */
const gracePeriodMs = 20_000;
/** Only the end of a task's output is kept, because failures are printed last. */
const outputCharactersMax = 200_000;

if (!(hours > 0) || chosen.length === 0) {
  console.error(
    `--hours must be positive; --only accepts ${campaigns.map(({ name }) => name).join(", ")}`,
  );
  process.exit(2);
}
prepare();
const state = new SoakState(values.directory, { fresh: values.fresh });
const startedAt = Date.now();
const deadline = startedAt + hours * 3_600_000;
const running = new Set();
let isStopping = false;
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, stop);

logProgress(`${hours} hours, ${jobs} at a time; the state is in ${state.path}`);
if (state.spentMs > 0) logProgress(`resuming after ${formatDuration(state.spentMs)}`);
await Promise.all(Array.from({ length: jobs }, runWorker));
state.addElapsed(Date.now() - startedAt);
console.log(`\n${formatSoakTable(chosen, state)}`);
for (const { kind, why, repeat, log } of state.failures) {
  console.log(`FAILED ${kind}: ${why}\n  repeat with: ${repeat}\n  output: ${log}`);
}
const verdict = state.failures.length === 0 ? "no failures" : `${state.failures.length} failures`;
console.log(
  `soak: ${formatDuration(state.spentMs)} total, ${verdict}; the state is in ${state.path}`,
);
process.exitCode = state.failures.length > 0 ? 1 : isStopping ? 130 : 0;

/** Builds the package if a selected campaign needs it. */
function prepare() {
  const isReady =
    !chosen.some(({ needsBuild }) => needsBuild) ||
    spawnSync(process.execPath, ["bin/build.mjs"], { stdio: "inherit" }).status === 0;
  if (!isReady) process.exit(1);
}

/** Runs one task at a time, always from the campaign that is furthest behind its goal. */
async function runWorker() {
  while (!isStopping && Date.now() < deadline) {
    const kind = nextCampaign();
    if (kind === undefined) return;
    const start = state.nextSeed(kind);
    const task = kind.task(start);
    state.recordStart(kind, start, task.next);
    const entry = { kind, units: task.units, child: undefined };
    running.add(entry);
    await runTask(kind, { ...task, start }, entry);
    running.delete(entry);
  }
}

function nextCampaign() {
  const remainingMs = deadline - Date.now();
  const ready = chosen.filter((kind) => {
    const { skipped, tasks, ms } = state.of(kind);
    const active = [...running].filter((entry) => entry.kind === kind).length;
    // Skip a campaign if its average task would overrun the deadline.
    const fits = tasks === 0 || ms / tasks < remainingMs;
    return (
      skipped === undefined &&
      active < kind.concurrencyMax &&
      fits &&
      kind.task(state.nextSeed(kind)) !== undefined
    );
  });
  return ready.sort((a, b) => progressOf(a) - progressOf(b))[0];
}

/**
 * Returns a campaign's progress as a fraction of its goal. Running tasks count as done, so that
 * workers do not all pick the same campaign.
 */
function progressOf(kind) {
  const active = [...running].filter((entry) => entry.kind === kind);
  const units = active.reduce((sum, entry) => sum + entry.units, 0);
  return (state.of(kind).done + units) / kind.goal;
}

async function runTask(kind, task, entry) {
  const startedAt = Date.now();
  // A task may overrun the deadline by at most 5 minutes.
  const limitMs = Math.min(kind.limitMs, deadline - startedAt + 5 * 60_000);
  const { code, output, timedOut } = await start(task, entry, limitMs);
  const ms = Date.now() - startedAt;
  if (isStopping || (timedOut && limitMs < kind.limitMs)) return;
  const done = kind.count(output, code);
  const skipped = kind.skipped?.(output);
  state.recordFinish(kind, { start: task.start, done, ms, skipped });
  if (skipped !== undefined) logProgress(`${kind.name}: skipped: ${skipped}`);
  else if (code === 0 && !timedOut)
    logProgress(`${kind.name}: ${done} ${kind.unit} in ${formatDuration(ms)}`);
  else {
    const why = timedOut ? `timed out after ${formatDuration(ms)}` : `exit code ${code}`;
    const repeatLines = [...output.matchAll(/(?:repeat with: |^FAILED )(npm run [^:\n]*)/gm)];
    const repeat = repeatLines.map(([, line]) => line).join("\n               ") || task.repeat;
    const log = state.recordFailure(kind, { repeat, why, output });
    logProgress(`${kind.name}: FAILED, ${why}; repeat with: ${repeat}; see ${log}`);
  }
}

function start({ command, environment }, entry, limitMs) {
  return new Promise((resolve) => {
    const [program, ...args] = command;
    // A separate process group lets one signal reach the task and its children.
    const child = spawn(program, args, {
      env: { ...process.env, NO_COLOR: "1", ...environment },
      stdio: ["ignore", "pipe", "pipe"],
      detached: true,
    });
    entry.child = child;
    let output = "";
    let timedOut = false;
    const add = (chunk) => {
      output = (output + chunk).slice(-outputCharactersMax);
    };
    child.stdout.on("data", add);
    child.stderr.on("data", add);
    const timer = setTimeout(() => {
      timedOut = true;
      terminate(child);
    }, limitMs);
    child.on("error", add);
    child.on("close", (code) => {
      clearTimeout(timer);
      resolve({ code, output, timedOut });
    });
  });
}

function terminate(child) {
  signal(child, "SIGINT");
  setTimeout(() => signal(child, "SIGKILL"), gracePeriodMs).unref();
}

function signal({ pid }, name) {
  try {
    process.kill(-pid, name);
  } catch {
    // The process group has already exited.
  }
}

function stop() {
  if (isStopping) for (const { child } of running) signal(child, "SIGKILL");
  isStopping = true;
  logProgress("stopping; press Ctrl-C again to kill the running tasks");
  for (const { child } of running) terminate(child);
}

function logProgress(line) {
  console.log(`${new Date().toISOString().slice(11, 19)} ${line}`);
}

function formatDuration(ms) {
  const seconds = Math.round(ms / 1000);
  if (seconds < 120) return `${seconds} s`;
  const minutes = Math.round(seconds / 60);
  return minutes < 120 ? `${minutes} min` : `${(minutes / 60).toFixed(1)} h`;
}
