/**
 * Minimizes a failing run while preserving the failure. Reduces the configuration first (fault
 * kinds, nodes, clients, duration), then the list of faults by delta debugging.
 */
import type { RunOptions } from "./run.ts";

export interface Trial {
  readonly violations: readonly string[];
  readonly injected: readonly string[];
}

export interface ShrinkDeps {
  readonly run: (options: RunOptions) => Promise<Trial>;
  readonly runsMax: number;
  readonly log?: (line: string) => void;
}

export interface ShrinkResult {
  readonly options: RunOptions;
  readonly violations: readonly string[];
  readonly runs: number;
}

const nodesMin = 3;

export async function shrink(
  start: RunOptions,
  deps: ShrinkDeps,
): Promise<ShrinkResult | undefined> {
  const first = await deps.run(start);
  if (first.violations.length === 0) return undefined;
  const shrinker = new Shrinker(start, first, deps);
  await shrinker.shrinkConfiguration();
  await shrinker.shrinkScript();
  return shrinker.result;
}

class Shrinker {
  readonly #deps: ShrinkDeps;
  readonly #signatures: ReadonlySet<string>;
  #best: RunOptions;
  #trial: Trial;
  #runs = 1;

  constructor(start: RunOptions, first: Trial, deps: ShrinkDeps) {
    this.#deps = deps;
    this.#best = start;
    this.#trial = first;
    this.#signatures = new Set(first.violations.map(failureSignature));
  }

  get result(): ShrinkResult {
    return { options: this.#best, violations: this.#trial.violations, runs: this.#runs };
  }

  async shrinkConfiguration(): Promise<void> {
    for (const kind of new Set(this.#trial.injected.map(kindOf))) {
      await this.#try({ without: [...(this.#best.without ?? []), kind] });
    }
    for (const frameFault of ["echo", "repeat", "loss", "latency"]) {
      await this.#try({ without: [...(this.#best.without ?? []), frameFault] });
    }
    for (const nodes of [4, nodesMin]) await this.#try({ nodes });
    for (const clients of [3, 1]) await this.#try({ clients });
    for (let { seconds = 0 } = this.#best; seconds > 2; ) {
      seconds = Math.ceil(seconds / 2);
      if (!(await this.#try({ seconds }))) break;
    }
  }

  /**
   * Minimizes the list of injected faults. Tries removing halves, then quarters and so on, as long
   * as the run still fails.
   */
  async shrinkScript(): Promise<void> {
    if (!(await this.#try({ script: this.#trial.injected }))) return;
    for (let chunks = 2; ; ) {
      const script = this.#best.script ?? [];
      if (script.length === 0) return;
      const size = Math.ceil(script.length / chunks);
      let isSmaller = false;
      for (let at = 0; at < script.length && !isSmaller; at += size) {
        isSmaller = await this.#try({
          script: [...script.slice(0, at), ...script.slice(at + size)],
        });
      }
      if (isSmaller) chunks = Math.max(2, chunks - 1);
      else if (size === 1) return;
      else chunks = Math.min(script.length, 2 * chunks);
    }
  }

  async #try(change: Partial<RunOptions>): Promise<boolean> {
    if (this.#runs >= this.#deps.runsMax) return false;
    const options = { ...this.#best, ...change };
    this.#runs += 1;
    const trial = await this.#deps.run(options);
    const fails = trial.violations.some((violation) =>
      this.#signatures.has(failureSignature(violation)),
    );
    this.#deps.log?.(`${fails ? "fails" : "passes"} with ${JSON.stringify(change)}`);
    if (!fails) return false;
    this.#best = options;
    this.#trial = trial;
    return true;
  }
}

function kindOf(fault: string): string {
  return fault.replace(/ \d+$/, "");
}

/**
 * Removes keys, values and numbers from a violation message, so that the same failure can be
 * recognized in different runs.
 */
function failureSignature(violation: string): string {
  const [line = ""] = violation.split("\n");
  return line
    .replace(/\b[a-z]\.\d+\b|\d+/g, "#")
    .replace(/^[a-z]: /, "key: ")
    .slice(0, 60);
}
