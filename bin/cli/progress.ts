/**
 * The progress line of a long command, redrawn in place on stderr. It appears after a second, and only
 * if stderr is a terminal. Nothing is drawn with --json, where stderr must contain only JSON.
 */

import { clearInterval, setInterval } from "node:timers";
import { type Output, printLines } from "./output.ts";
import { duration, plural, rate } from "./units.ts";

/** A command that ends sooner draws nothing. */
const delayMs = 1_000;
const redrawIntervalMs = 100;

const uptimeMs = (): number => process.uptime() * 1_000;

export interface Progress {
  /** Draws the text from `render` and the elapsed time, unless the last redraw was too recent. */
  update(render: () => string): void;
  /** Erases the line. A later update draws it again. */
  finish(): void;
}

export function createProgress(output: Output): Progress {
  const isShown = output.canRedraw && !output.json;
  const startedAt = uptimeMs();
  let nextRedrawAt = startedAt + delayMs;
  return {
    update(render) {
      if (!isShown) return;
      const now = uptimeMs();
      if (now < nextRedrawAt) return;
      nextRedrawAt = now + redrawIntervalMs;
      output.redraw(`${render()} (${duration(now - startedAt)})`);
    },
    finish: () => output.redraw(""),
  };
}

/** Runs `work`, and meanwhile updates a progress line from a timer. `work` must not read the terminal. */
export async function withProgress<T>(
  output: Output,
  text: string | (() => string),
  work: () => Promise<T>,
): Promise<T> {
  const render = typeof text === "string" ? () => text : text;
  const progress = createProgress(output);
  const timer = setInterval(() => progress.update(render), redrawIntervalMs).unref();
  try {
    return await work();
  } finally {
    clearInterval(timer);
    progress.finish();
  }
}

/** A progress line such as "exported 1,200 entries, 400/s". */
export class EntryProgress {
  readonly #progress: Progress;
  readonly #render: () => string;
  count = 0;

  constructor(output: Output, verb: string) {
    const startedAt = uptimeMs();
    this.#progress = createProgress(output);
    this.#render = () =>
      `${verb} ${plural(this.count, "entry", "entries")}, ${rate(this.count, uptimeMs() - startedAt)}`;
  }

  add(count: number): void {
    this.count += count;
    this.#progress.update(this.#render);
  }

  finish(): void {
    this.#progress.finish();
  }
}

/** Like `printLines`, with a progress line unless the entries themselves go to the terminal. */
export function printLinesWithProgress<T>(
  output: Output,
  verb: string,
  entries: AsyncIterable<T>,
  format: (entry: T) => string,
): Promise<void> {
  if (output.isTerminal) return printLines(output, entries, format);
  const progress = new EntryProgress(output, verb);
  const formatAndCount = (entry: T): string => {
    progress.add(1);
    return format(entry);
  };
  return printLines(output, entries, formatAndCount).finally(() => progress.finish());
}

export function progressBar(fraction: number, width: number): string {
  const full = Math.round(Math.min(Math.max(fraction, 0), 1) * width);
  return "█".repeat(full) + "░".repeat(width - full);
}
