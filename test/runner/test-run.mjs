/** Runs the steps of a test run and sums their results. */
import { runInProcessGroup } from "./process-group.mjs";

/**
 * A step has a `name`, a `command` and a `deadlineMs`, and optionally:
 * - `env`: variables to add
 * - `count(output)`: returns `{ passed, failed, skipped, details }`, or undefined if the step
 *   reported nothing. A step without it counts as one test.
 * - `isLive`: prints the output as it arrives, instead of when the step ends
 */
export class TestRun {
  #total = { passed: 0, failed: 0, skipped: 0 };
  #failedSteps = [];
  #details = [];
  #startedAt = Date.now();
  #interruption = new AbortController();
  #write;

  constructor(write) {
    this.#write = write;
  }

  /** Runs the steps in order. A failed step does not stop the others. */
  async run(...steps) {
    for (const step of steps) {
      if (this.#interruption.signal.aborted) this.#add(step, { passed: 0, failed: 1 });
      else await this.#runStep(step);
    }
  }

  /** Kills the running steps. They and the remaining steps count as failed. */
  interrupt(reason) {
    this.#interruption.abort(reason);
  }

  /** Prints the totals, and returns the exit code. */
  finish() {
    const { passed, failed, skipped } = this.#total;
    const lines = [
      ...this.#details,
      `${((Date.now() - this.#startedAt) / 1000).toFixed(0)} s total`,
      ...(skipped > 0 ? [`${skipped} skipped`] : []),
      ...(failed > 0 ? [`failed: ${this.#failedSteps.join(", ")}`] : []),
    ];
    this.#write(`\n${lines.join("\n")}\n\n${passed} passed, ${failed} failed\n`);
    return failed > 0 ? 1 : 0;
  }

  async #runStep(step) {
    const { name, command, deadlineMs, env, isLive } = step;
    const title = `\n=== ${name}: ${command.slice(0, 3).join(" ")}\n`;
    if (isLive) this.#write(title);
    const startedAt = Date.now();
    const { code, output, killedBecause } = await runInProcessGroup(command, {
      deadlineMs,
      env,
      signal: this.#interruption.signal,
      onOutput: isLive ? this.#write : undefined,
    });
    const counted = countStep(step, code, output);
    this.#add(step, counted);
    let verdict = counted.failed > 0 ? "FAILED" : "ok";
    if (killedBecause !== undefined) verdict += `, killed because ${killedBecause}`;
    const summary = `=== ${name}: ${verdict}, ${((Date.now() - startedAt) / 1000).toFixed(1)} s\n`;
    this.#write(isLive ? summary : title + output + summary);
  }

  #add({ name }, { passed, failed, skipped = 0, details = [] }) {
    if (failed > 0) this.#failedSteps.push(name);
    this.#total.passed += passed;
    this.#total.failed += failed;
    this.#total.skipped += skipped;
    this.#details.push(...details);
  }
}

function countStep({ count }, code, output) {
  if (count === undefined) return code === 0 ? { passed: 1, failed: 0 } : { passed: 0, failed: 1 };
  const counted = count(output) ?? { passed: 0, failed: 0 };
  // An empty run or a nonzero exit code counts as a failure, even if no test failed.
  const isClean = code === 0 && counted.passed > 0;
  return { ...counted, failed: Math.max(counted.failed, isClean ? 0 : 1) };
}
