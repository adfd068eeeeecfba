/** Prints the result of each demo step and a final summary. */
import { exitCodes } from "../cli/exit.ts";
import type { Output } from "../cli/output.ts";
import { duration } from "../cli/units.ts";

export type DemoReporter = ReturnType<typeof createDemoReporter>;

export function createDemoReporter(output: Output) {
  const started = performance.now();
  const steps: { name: string; ok: boolean; said: string }[] = [];
  const colorize = (code: number, text: string): string =>
    output.hasColor ? `\u001b[${code}m${text}\u001b[0m` : text;
  const print = async (text: string): Promise<void> => {
    if (output.json) return;
    // Clear the dashboard first; it is redrawn below the new line.
    output.draw([]);
    await output.writeColored(`${text}\n`);
  };
  return {
    output,
    info: (text: string) => print(`${text}\n`),
    /** Records and prints whether the demo step `name` passed. */
    async check(passed: boolean, name: string, text: { pass: string; fail: string }) {
      const said = passed ? text.pass : text.fail;
      steps.push({ name, ok: passed, said });
      const mark = passed ? colorize(32, "✓") : colorize(31, "✗");
      await print(`  ${mark} ${colorize(1, name.padEnd(10))}  ${said}`);
    },
    /** Prints the summary and returns the exit code. */
    async end(): Promise<number> {
      const ms = Math.round(performance.now() - started);
      const failures = steps.filter(({ ok }) => !ok).map(({ name }) => name);
      const verdict =
        failures.length === 0
          ? colorize(32, `All ${steps.length} checks passed in ${duration(ms)}.`)
          : colorize(31, `FAILED: ${failures.join(", ")}.`);
      await print(`\n${verdict}`);
      await output.result({ ok: failures.length === 0, ms, steps }, "");
      return failures.length === 0 ? exitCodes.ok : exitCodes.failure;
    },
  };
}
