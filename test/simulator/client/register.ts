/** The history of a key that one client writes, one call at a time. */
import { isClusterError } from "../../../src/errors.ts";

export class Register {
  readonly key: string;
  /** The last acknowledged value, then those of later failed calls. Undefined is a delete. */
  #candidates: (string | undefined)[] = [undefined];
  /** The values of all failed calls that may have been applied. */
  readonly #uncertain = new Set<string | undefined>();
  #writeCount = 0;

  constructor(key: string) {
    this.key = key;
  }

  nextValue(): string {
    return `${this.key}.${++this.#writeCount}`;
  }

  /** Records the outcome of a call that writes `value`. Returns whether it was acknowledged. */
  async record(value: string | undefined, call: Promise<unknown>): Promise<boolean> {
    try {
      await call;
      this.#candidates = [value];
      return true;
    } catch (error) {
      if (!isClusterError(error)) throw error;
      if (error.applied === "no") return false;
      this.#candidates.push(value);
      this.#uncertain.add(value);
      return false;
    }
  }

  isUncertain(value: string | undefined): boolean {
    return this.#uncertain.has(value);
  }

  /** Returns a violation unless one of `values` may be the latest write. */
  check(values: readonly string[], reader: string): string[] {
    const isLatest = (value: string | undefined): boolean =>
      value === undefined ? values.length === 0 : values.includes(value);
    if (this.#candidates.some(isLatest)) return [];
    const last = this.#candidates[0] ?? "a delete";
    return [`${this.key}: ${reader} returned [${values}] after ${last} was acknowledged`];
  }

  /** Like `check`, but the value of any failed call may remain as a sibling. */
  checkSiblings(values: readonly string[], reader: string): string[] {
    const isLeftOver = (value: string): boolean =>
      this.#uncertain.has(value) && !this.#candidates.includes(value);
    return this.check(
      values.filter((value) => !isLeftOver(value)),
      reader,
    );
  }
}

/** Returns the call's result, or undefined if it fails with a `ClusterError`. */
export async function unlessFailed<T>(call: Promise<T>): Promise<T | undefined> {
  try {
    return await call;
  } catch (error) {
    if (!isClusterError(error)) throw error;
    return undefined;
  }
}
