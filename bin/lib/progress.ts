/**
 * Progress output on stderr: redrawn in place on a terminal, otherwise one line every 10 seconds.
 * There is no timer; the caller invokes `update`, which is rate-limited.
 */

import type { Output } from "./output.ts";

export interface Progress {
  /** Calls `render` only when an update is due. */
  update(say: () => string): void;
  /** Clears the progress line. */
  finish(): void;
}

const redrawMs = 100;
const lineMs = 10_000;

export function createProgress(output: Output): Progress {
  const pause = output.canRedraw ? redrawMs : lineMs;
  let last = performance.now();
  return {
    update(say) {
      const now = performance.now();
      if (now - last < pause) return;
      last = now;
      if (output.canRedraw) output.redraw(say());
      else output.note(say());
    },
    finish() {
      output.redraw("");
    },
  };
}

export function bar(share: number, width: number): string {
  const full = Math.round(Math.min(Math.max(share, 0), 1) * width);
  return "█".repeat(full) + "░".repeat(width - full);
}
