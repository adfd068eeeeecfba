/** Describes the benchmark machine and warns of conditions that distort results. */
import { existsSync, readFileSync } from "node:fs";
import { availableParallelism, cpus, freemem, loadavg, totalmem } from "node:os";

export interface BenchEnvironment {
  readonly node: string;
  readonly everwrite: string;
  readonly platform: string;
  readonly processor: string;
  readonly processors: number;
  readonly memoryBytes: number;
  /** One-minute load average at the start of the run. */
  readonly load: number;
  /** Start time of the run, in ISO 8601 format. */
  readonly at: string;
}

export function captureEnvironment(): BenchEnvironment {
  const manifest = new URL("../../package.json", import.meta.url);
  const { version } = JSON.parse(readFileSync(manifest, "utf8")) as { version: string };
  return {
    node: process.version,
    everwrite: version,
    platform: `${process.platform} ${process.arch}`,
    processor: cpus()[0]?.model.trim() ?? "unknown",
    processors: availableParallelism(),
    memoryBytes: totalmem(),
    load: loadavg()[0] ?? 0,
    at: new Date().toISOString(),
  };
}

export function describeEnvironment(environment: BenchEnvironment): string {
  const { node, everwrite, platform, processor, processors, memoryBytes } = environment;
  const machine = `${processors} × ${processor}, ${Math.round(memoryBytes / 2 ** 30)} GiB`;
  return `everwrite ${everwrite}, node ${node}, ${platform}, ${machine}`;
}

export function environmentWarnings(environment: BenchEnvironment): string[] {
  const found: string[] = [];
  if (environment.load > 0.5) {
    found.push(`the machine is busy: load ${environment.load.toFixed(2)} at the start`);
  }
  if (freemem() < environment.memoryBytes / 4) found.push("less than a quarter of memory is free");
  return found;
}

/** Less CPU steal time than this is indistinguishable from noise. */
const stolenMsMin = 50;

/**
 * Starts measuring CPU steal time, and returns a function that produces any warnings. A hypervisor
 * can pause a virtual CPU for 100 ms, and such pauses inflate request latency.
 */
export function watchStealTime(): () => readonly string[] {
  const before = stolenMs();
  return () => {
    const stolen = stolenMs() - before;
    if (stolen < stolenMsMin) return [];
    const seconds = (stolen / 1000).toFixed(1);
    return [`${seconds} s of CPU steal time may have inflated tail latencies`];
  };
}

/** Returns the steal time of all CPUs since boot, or 0 if unavailable. */
function stolenMs(): number {
  if (!existsSync("/proc/stat")) return 0;
  const ticks = /^cpu +(?:\d+ +){7}(\d+)/.exec(readFileSync("/proc/stat", "utf8"))?.[1];
  return 10 * Number(ticks ?? 0);
}
