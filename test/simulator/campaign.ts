/**
 * Runs seeds in worker processes. A seed that crashes its process or does not finish is reported as
 * a failure, and a new process takes the remaining seeds.
 */
import { fork } from "node:child_process";
import { countMeetings, type Meetings } from "./coverage.ts";
import { type Demand, emptyDemand } from "./model/progress.ts";
import { formatError, runSeed } from "./run.ts";
import type { RunOptions } from "./situation.ts";

export interface SeedReport {
  readonly options: RunOptions;
  readonly violations: readonly string[];
  /** One line of counts. */
  readonly summary: string;
  /** The situation, the injected events, and the trace lines that were asked for. */
  readonly details: string;
  readonly cpuSeconds: number;
  readonly meetings: Meetings;
  readonly exemptions: Readonly<Record<string, number>>;
  readonly demand: Demand;
}

export interface CampaignOptions {
  /** The program to fork. It must call `serveSeeds` if `process.send` is set. */
  readonly program: string;
  readonly jobs: number;
  readonly seedTimeoutMs: number;
  /** Whether to start no more seeds after a failure. */
  readonly untilFailure?: boolean;
  onReport(report: SeedReport): void;
}

/** Less garbage collection and less compilation, because few functions of a run are hot. */
const v8Flags = ["--max-semi-space-size=64", "--max-inlined-bytecode-size-cumulative=150"];

export async function runCampaign(runs: RunOptions[], campaign: CampaignOptions): Promise<void> {
  const waiting = [...runs];
  const work = async (): Promise<void> => {
    while (waiting.length > 0) await runWorker(waiting, campaign);
  };
  await Promise.all(Array.from({ length: campaign.jobs }, work));
}

/** Resolves when the process has ended. */
function runWorker(waiting: RunOptions[], campaign: CampaignOptions): Promise<void> {
  const child = fork(campaign.program, { execArgv: [...v8Flags, ...process.execArgv] });
  let current: RunOptions | undefined;
  let timer: NodeJS.Timeout | undefined;
  const next = (): void => {
    clearTimeout(timer);
    current = waiting.shift();
    if (current === undefined) return void child.kill();
    timer = setTimeout(() => child.kill("SIGKILL"), campaign.seedTimeoutMs);
    child.send(current);
  };
  child.on("message", (report: SeedReport) => {
    campaign.onReport(report);
    if (campaign.untilFailure && report.violations.length > 0) waiting.length = 0;
    next();
  });
  next();
  return new Promise((resolve) => {
    child.on("exit", (code, signal) => {
      clearTimeout(timer);
      const why = signal === "SIGKILL" ? "did not finish" : `ended its process (${signal ?? code})`;
      if (current) campaign.onReport(failureReport(current, `the run ${why}`));
      resolve();
    });
  });
}

function failureReport(options: RunOptions, violation: string): SeedReport {
  const counts = { cpuSeconds: 0, meetings: {}, exemptions: {}, demand: emptyDemand() };
  return { options, violations: [violation], summary: "", details: "", ...counts };
}

/** Runs the seeds that the parent process sends. */
export function serveSeeds(): void {
  const rejections: string[] = [];
  process.on("unhandledRejection", (error) => rejections.push(formatError(error)));
  const serve = async (options: RunOptions): Promise<void> => {
    const before = process.cpuUsage();
    const { cluster, model, injections, report, ...result } = await runSeed(options);
    const { user, system } = process.cpuUsage(before);
    // CPU time of all threads, which is independent of other load on the machine.
    const cpuSeconds = (user + system) / 1e6;
    const { now, start, eventCount } = cluster.timeline;
    const summary = [
      `${model.attempts.filter(({ isOk }) => isOk).length} of ${model.attempts.length} calls succeeded`,
      `${injections.length} changes and faults, ${eventCount} events`,
      `${((now - start) / 1_000).toFixed(0)} s simulated in ${cpuSeconds.toFixed(1)} s of CPU time`,
      `trace ${cluster.trace.digest()}`,
    ].join(", ");
    process.send!({
      options,
      violations: [...new Set([...result.violations, ...rejections.splice(0)])],
      summary,
      details: [report, ...cluster.trace.lines].join("\n"),
      cpuSeconds,
      meetings: countMeetings(model.attempts, injections),
      exemptions: cluster.exemptions.counts,
      demand: model.demand,
    } satisfies SeedReport);
  };
  process.on("message", (options: RunOptions) =>
    serve(options).catch((error) => process.send!(failureReport(options, formatError(error)))),
  );
}
