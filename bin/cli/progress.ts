/**
 * Progress output on stderr: redrawn in place on a terminal, otherwise one line every 10 seconds.
 * There is no timer; the caller invokes `update`, which is rate-limited. Nothing is printed with
 * --json, where stderr must contain only JSON.
 */

import type { Output } from "./output.ts";

const redrawIntervalMs = 100;
const logIntervalMs = 10_000;

export function createProgress(output: Output) {
  const intervalMs = output.canRedraw ? redrawIntervalMs : logIntervalMs;
  let last = performance.now();
  return {
    /** Prints the text from `render`, unless the previous update was too recent. */
    update(render: () => string): void {
      const now = performance.now();
      if (output.json || now - last < intervalMs) return;
      last = now;
      if (output.canRedraw) output.redraw(render());
      else output.note(render());
    },
    /** Clears the progress line. */
    finish: () => (output.json ? undefined : output.redraw("")),
  };
}

export function progressBar(fraction: number, width: number): string {
  const full = Math.round(Math.min(Math.max(fraction, 0), 1) * width);
  return "█".repeat(full) + "░".repeat(width - full);
}
