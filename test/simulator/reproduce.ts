/** The command line that reproduces a run. */
import type { RunOptions } from "./situation.ts";

export function reproCommand(options: RunOptions): string {
  const { seed, nodes, seconds, clients, with: enabled = [], without = [], script } = options;
  const args = [`npm run sim -- --seed ${seed}`];
  if (seconds !== undefined) args.push(`--seconds ${seconds}`);
  if (nodes !== undefined) args.push(`--nodes ${nodes}`);
  if (clients !== undefined) args.push(`--clients ${clients}`);
  if (options.lasting !== undefined) args.push(`--lasting ${options.lasting}`);
  if (options.consistent) args.push("--consistent");
  if (options.sole) args.push("--sole");
  if (options.rows !== undefined) args.push(options.rows ? "--rows" : "--no-rows");
  if (options.protocol !== undefined) args.push(`--protocol ${options.protocol}`);
  if (options.idleDays !== undefined) args.push(`--idle-days ${options.idleDays}`);
  if (enabled.length > 0) args.push(`--with ${enabled.join(",")}`);
  if (without.length > 0) args.push(`--without ${without.join(",")}`);
  if (script !== undefined) args.push(`--script "${script.join(",")}"`);
  return args.join(" ");
}
