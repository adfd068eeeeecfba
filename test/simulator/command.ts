/** Command lines and corpus files that reproduce a run. */
import { type RunOptions, secondsUsual } from "./run.ts";

export function commandOf(options: RunOptions): string {
  const { seed, nodes, seconds = secondsUsual, clients, without = [], script } = options;
  const words = [`npm run sim -- --seed ${seed}`, `--seconds ${seconds}`];
  if (nodes !== undefined) words.push(`--nodes ${nodes}`);
  if (clients !== undefined) words.push(`--clients ${clients}`);
  if (without.length > 0) words.push(`--without ${without.join(",")}`);
  if (script !== undefined) words.push(`--script "${script.join(",")}"`);
  return words.join(" ");
}

/** A saved run that exposed a bug or covers many faults. */
export interface Kept {
  readonly why: string;
  readonly run: RunOptions;
}

export function parseKept(text: string): Kept {
  const { why, run } = JSON.parse(text) as Partial<Kept>;
  if (typeof why !== "string" || why === "") throw new Error('corpus entry needs a "why" string');
  if (typeof run?.seed !== "number") throw new Error('corpus entry needs a numeric "run.seed"');
  return { why, run };
}
