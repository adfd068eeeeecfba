/**
 * Minimizes a failing run while preserving the failure. Reduces the configuration first (fault
 * kinds, operations, nodes, clients, duration), then the list of faults by delta debugging.
 */
import type { RunOptions, Situation } from "./situation.ts";

export interface Trial {
  readonly violations: readonly string[];
  readonly injected: readonly string[];
  readonly situation: Pick<Situation, "operations" | "changes" | "faults" | "seconds">;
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
    const { faults, changes, operations } = this.#trial.situation;
    for (const name of [...faults, ...changes, ...operations])
      await this.#try({ without: [...(this.#best.without ?? []), name] });
    for (const nodes of [1, 2, 3, 4]) if (await this.#try({ nodes })) break;
    for (const clients of [1, 2]) if (await this.#try({ clients })) break;
    for (let { seconds } = this.#trial.situation; seconds > 2;) {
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
    for (let chunks = 2; ;) {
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
