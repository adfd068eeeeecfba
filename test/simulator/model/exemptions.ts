/**
 * The table of every case in which a check does not apply. Each entry quotes the sentence of the
 * manual that permits it, and a campaign prints how often each applied.
 */
import { progressExemptions } from "./progress-exemptions.ts";
import { valueExemptions } from "./value-exemptions.ts";

export interface Exemption<Args extends unknown[] = never> {
  /** A file in docs/. */
  readonly page: string;
  readonly sentence: string;
  readonly applies: (...args: Args) => boolean;
}

export const exemptionTable = {
  ...progressExemptions,
  ...valueExemptions,
} satisfies Record<string, Exemption>;

type Table = typeof exemptionTable;

/** Counts the exemptions of one run. */
export class Exemptions {
  readonly counts: Record<string, number> = {};

  applies<Name extends keyof Table>(
    name: Name,
    ...args: Parameters<Table[Name]["applies"]>
  ): boolean {
    const applies: boolean = Reflect.apply(exemptionTable[name].applies, undefined, args);
    if (applies) this.counts[name] = (this.counts[name] ?? 0) + 1;
    return applies;
  }
}
