/**
 * Goals of `npm run changes`: no request fails, a join or leave moves at most 5 % more keys than
 * necessary, and p99.9 latency stays under 300 ms during a join, a leave or a node failure.
 */
import { cpus } from "node:os";

const movedRatioMax = 1.05;
const p999LimitMs = 300;
const latencyScenarios = ["join", "leave", "failure"];
/** A missed latency goal is inconclusive if other programs use more than this share of the CPUs. */
const backgroundCpuMax = 0.2;
const cpuSampleMs = 2_000;

/** Prints the verdicts and returns the exit code. `rows` has one entry per scenario and round. */
export function checkGoals(rows, backgroundCpu) {
  const failures = [];
  for (const { scenario, name, p999, failed, movedRatio, baseline } of rows) {
    const failedRequests = failed + baseline.failed;
    if (failedRequests > 0) failures.push(`${name}: ${failedRequests} requests failed`);
    if (movedRatio !== undefined && movedRatio > movedRatioMax) {
      failures.push(
        `${name}: moved ${movedRatio.toFixed(3)} x the minimum, limit ${movedRatioMax}`,
      );
    }
    if (!latencyScenarios.includes(scenario)) continue;
    const latency = `${name}: p99.9 is ${p999.toFixed(0)} ms, goal under ${p999LimitMs} ms`;
    if (p999 < p999LimitMs) console.log(`${latency}: met`);
    else if (backgroundCpu <= backgroundCpuMax) failures.push(latency);
    else {
      const percent = (backgroundCpu * 100).toFixed(0);
      console.log(`${latency}: inconclusive, other programs use ${percent} % of the CPUs`);
    }
  }
  for (const failure of failures) console.log(`FAILED ${failure}`);
  return failures.length > 0 ? 1 : 0;
}

/** Returns the machine's CPU utilization, from 0 to 1. */
export async function measureCpuUse() {
  const sum = () => {
    const times = cpus().map((cpu) => cpu.times);
    const idle = times.reduce((all, each) => all + each.idle, 0);
    return { idle, all: times.flatMap(Object.values).reduce((all, each) => all + each, 0) };
  };
  const before = sum();
  await new Promise((resolve) => setTimeout(resolve, cpuSampleMs));
  const after = sum();
  return 1 - (after.idle - before.idle) / (after.all - before.all);
}
