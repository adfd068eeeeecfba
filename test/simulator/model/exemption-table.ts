/**
 * The table of every case in which a check does not apply. Each entry names the promise or the
 * known limit that permits it, and a campaign prints how often each applied.
 */
import type { Exemption } from "./exemptions.ts";
import { progressExemptions } from "./progress-exemptions.ts";
import { valueExemptions } from "./value-exemptions.ts";

export const exemptionTable = {
  ...progressExemptions,
  ...valueExemptions,
} satisfies Record<string, Exemption>;
