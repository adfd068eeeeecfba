/** Applies and counts the entries of exemption-table.ts. */
import { valueExemptions } from "./value-exemptions.ts";

export interface Exemption<Args extends unknown[] = never> {
  /** A file in docs/. */
  readonly page: string;
  readonly sentence: string;
  readonly applies: (...args: Args) => boolean;
}

type Table = typeof valueExemptions;

/** Counts the exemptions of one run. */
export class Exemptions {
  readonly counts: Record<string, number> = {};

  applies<Name extends keyof Table>(
    name: Name,
    ...args: Parameters<Table[Name]["applies"]>
  ): boolean {
    return this.count(name, Reflect.apply(valueExemptions[name].applies, undefined, args));
  }

  /** Returns `applies`. */
  count(name: string, applies: boolean): boolean {
    if (applies) this.counts[name] = (this.counts[name] ?? 0) + 1;
    return applies;
  }
}
