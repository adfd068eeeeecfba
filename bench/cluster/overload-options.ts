/** The arguments of `bench cluster overload`. */
import { parseIntegerFlag, UsageError } from "../lib/arguments.ts";

const targets = ["ordinary", "consistent", "directory"] as const;
/** A protocol's name selects the open-loop load through that protocol. */
const loads = ["burst", "native", "http", "redis", "patch"] as const;

export type Target = (typeof targets)[number];
export type Load = (typeof loads)[number];

export interface OverloadOptions {
  readonly targets: readonly Target[];
  readonly loads: readonly Load[];
  readonly burstCalls: number;
  /** The remaining options apply to the open-loop loads. */
  readonly seconds: number;
  readonly factor: number;
  readonly clients: number;
  readonly syncMs: number;
  readonly timeoutMs: number;
}

export const overloadFlags = {
  targets: { type: "string" },
  loads: { type: "string" },
  factor: { type: "string" },
  clients: { type: "string" },
  "sync-ms": { type: "string" },
  "timeout-ms": { type: "string" },
} as const;

export const overloadUsage = `\
Options of overload:
--targets a,b          ordinary, consistent (buckets on three nodes), directory (default: all)
--loads a,b            burst, patch, or an open loop through native, http, redis (default: all)
--n 200000             calls in a burst
--seconds 5            duration of each capacity measurement
--duration 10          seconds of an open loop, and of the looping callers of patch
--factor 10            its rate, as a multiple of capacity
--clients 20           its clients
--sync-ms 300          its delay of each fdatasync
--timeout-ms 3000      its timeout of each write; the Redis protocol has none`;

type Flag = keyof typeof overloadFlags | "n" | "duration";

export function parseOverloadOptions(values: Partial<Record<Flag, string>>): OverloadOptions {
  const integer = (name: Flag, fallback: number, min: number, max: number): number =>
    parseIntegerFlag(name, values[name] ?? `${fallback}`, { min, max });
  const select = <T extends string>(flag: Flag, known: readonly T[]): T[] => {
    const names: readonly string[] = values[flag]?.split(",") ?? known;
    const unknown = names.find((name) => !known.some((other) => other === name));
    if (unknown === undefined) return known.filter((name) => names.includes(name));
    throw new UsageError(`--${flag}: unknown name ${unknown}; choose from ${known.join(", ")}`);
  };
  const selected = { targets: select("targets", targets), loads: select("loads", loads) };
  if (selectCases(selected).length === 0) {
    const problem = "--loads redis needs a consistent bucket, and patch needs three nodes";
    throw new UsageError(`${problem}; use --targets consistent`);
  }
  return {
    ...selected,
    burstCalls: integer("n", 200_000, 1000, 10_000_000),
    seconds: integer("duration", 10, 1, 3600),
    factor: integer("factor", 10, 1, 1000),
    clients: integer("clients", 20, 1, 100),
    syncMs: integer("sync-ms", 300, 0, 1000),
    timeoutMs: integer("timeout-ms", 3000, 10, 60_000),
  };
}

export interface OverloadCase {
  readonly target: Target;
  readonly load: Load;
}

export function selectCases(options: Pick<OverloadOptions, "targets" | "loads">): OverloadCase[] {
  return options.targets
    .flatMap((target) => options.loads.map((load) => ({ target, load })))
    .filter(({ target, load }) => target !== "ordinary" || load !== "redis")
    .filter(({ target, load }) => target !== "directory" || load !== "patch");
}
