/**
 * The Windows mode of `MemoryDisk`: another program holds files, so that opening, linking, renaming
 * or deleting them fails for a while. Files that are already open keep working.
 */
import { systemError } from "./faults.ts";

export type BusyCall = "open" | "link" | "rename" | "unlink";
export const busyCodes = ["EBUSY", "EPERM", "EACCES"] as const;

export interface RandomHolds {
  /** Monotonic time in milliseconds. */
  readonly elapsed: () => number;
  readonly random: () => number;
  /** Probability that a call finds a free file newly held. */
  readonly probability: number;
  readonly holdMsMax: number;
  /** Only paths that start with this are held. Default: all. */
  readonly prefix?: string;
}

/** A scanner does not return to a file at once, so a retry within this time finds it free. */
const freeMs = 2_000;

export class BusyFiles {
  /** Number of calls that have failed. */
  failures = 0;
  randomHolds: RandomHolds | undefined;
  readonly #randomlyHeld = new Map<string, { untilMs: number; code: string }>();
  readonly #holds = new Set<{
    paths: RegExp;
    code: string;
    calls: readonly BusyCall[] | undefined;
  }>();

  /** Fails `calls`, by default all, on the matching paths. Returns a function that ends the hold. */
  hold(paths: RegExp, code = "EBUSY", calls?: readonly BusyCall[]): () => void {
    const hold = { paths, code, calls };
    this.#holds.add(hold);
    return () => void this.#holds.delete(hold);
  }

  releaseAll(): void {
    this.randomHolds = undefined;
    this.#randomlyHeld.clear();
    this.#holds.clear();
  }

  /** Throws if one of the files is held. */
  check(call: BusyCall, ...paths: string[]): void {
    for (const path of paths) {
      const hold = [...this.#holds].find(
        (each) => each.paths.test(path) && (each.calls?.includes(call) ?? true),
      );
      const code = hold?.code ?? this.#randomCode(path);
      if (code === undefined) continue;
      this.failures += 1;
      throw systemError(code, call, path);
    }
  }

  #randomCode(path: string): string | undefined {
    if (this.randomHolds === undefined) return undefined;
    const { elapsed, random, probability, holdMsMax, prefix = "" } = this.randomHolds;
    if (!path.startsWith(prefix)) return undefined;
    const now = elapsed();
    const last = this.#randomlyHeld.get(path);
    if (last !== undefined && now < last.untilMs + freeMs)
      return now < last.untilMs ? last.code : undefined;
    if (random() >= probability) return undefined;
    const code = busyCodes[Math.floor(random() * busyCodes.length)]!;
    this.#randomlyHeld.set(path, { untilMs: now + random() * holdMsMax, code });
    return code;
  }
}
