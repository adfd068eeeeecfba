/** The options of `bench cluster overload`. */

import type { OptionsOf } from "../../lib/options.ts";
import {
  integer,
  option,
  secondsOption,
  selection,
  UsageError,
  valueOption,
} from "../../lib/options.ts";

const targets = ["ordinary", "consistent", "directory"] as const;
/** A protocol's name selects the open-loop load through that protocol. */
const loads = ["burst", "native", "http", "redis", "patch"] as const;

export type Target = (typeof targets)[number];
export type Load = (typeof loads)[number];

export const overloadParameters = {
  targets: selection(
    "--targets <names>",
    "a bucket on three nodes, or a directory of open",
    targets,
  ),
  loads: selection(
    "--loads <names>",
    "a burst, an open loop through a protocol, or patches",
    loads,
  ),
  burstCalls: option("--n <count>", "calls in a burst", integer(1000, 10_000_000), "200000"),
  valueBytes: valueOption(100),
  capacitySeconds: secondsOption("duration of each capacity measurement", 5),
  seconds: option(
    "--duration <seconds>",
    "duration of an open loop, and of the looping callers of patch",
    integer(1, 3600),
    "10",
  ),
  factor: option(
    "--factor <count>",
    "rate of an open loop, as a multiple of capacity",
    integer(1, 1000),
    "10",
  ),
  clients: option("--clients <count>", "clients of an open loop", integer(1, 100), "20"),
  syncMs: option(
    "--sync-ms <ms>",
    "delay of each fdatasync in an open loop",
    integer(0, 1000),
    "300",
  ),
  timeoutMs: option(
    "--timeout-ms <ms>",
    "timeout of each native or HTTP write in an open loop",
    integer(10, 60_000),
    "3000",
  ),
};

export type OverloadOptions = OptionsOf<typeof overloadParameters>;

export interface OverloadCase {
  readonly target: Target;
  readonly load: Load;
}

/** Throws `UsageError` if no selected target supports a selected load. */
export function selectCases(options: Pick<OverloadOptions, "targets" | "loads">): OverloadCase[] {
  const cases = options.targets
    .flatMap((target) => options.loads.map((load) => ({ target, load })))
    .filter(({ target, load }) => target !== "ordinary" || load !== "redis")
    .filter(({ target, load }) => target !== "directory" || load !== "patch");
  if (cases.length > 0) return cases;
  const problem = "--loads redis needs a consistent bucket, and patch needs three nodes";
  throw new UsageError(`${problem}; use --targets consistent`);
}
