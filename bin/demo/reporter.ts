/** Prints the result of each demo step and a final summary. */
import type { Output } from "../lib/output.ts";
import { duration } from "../lib/units.ts";

export interface DemoStep {
  readonly name: string;
  readonly successText: string;
  readonly failureText: string;
}

export interface DemoReporter {
  info(text: string): Promise<void>;
  check(passed: boolean, step: DemoStep): Promise<void>;
  end(ms: number): Promise<void>;
  /** Names of the failed steps. */
  readonly failures: readonly string[];
}

export function createDemoReporter(output: Output): DemoReporter {
  const failures: string[] = [];
  const steps: { name: string; ok: boolean; said: string }[] = [];
  const colorize = (code: number, text: string): string =>
    output.hasColor ? `\u001b[${code}m${text}\u001b[0m` : text;
  const print = async (text: string): Promise<void> => {
    if (output.json) return;
    // Clear the dashboard first; it is redrawn below the new line.
    output.draw([]);
    await output.write(`${text}\n`);
  };
  return {
    failures,
    info: (text) => print(`${text}\n`),
    async check(passed, { name, successText, failureText }) {
      const said = passed ? successText : failureText;
      steps.push({ name, ok: passed, said });
      if (!passed) failures.push(name);
      const mark = passed ? colorize(32, "✓") : colorize(31, "✗");
      await print(`  ${mark} ${colorize(1, name.padEnd(10))}  ${said}`);
    },
    async end(ms) {
      const verdict =
        failures.length === 0
          ? colorize(32, `All ${steps.length} checks passed in ${duration(ms)}.`)
          : colorize(31, `FAILED: ${failures.join(", ")}.`);
      await output.result({ ok: failures.length === 0, ms, steps }, `\n${verdict}\n`);
    },
  };
}
