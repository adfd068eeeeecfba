/**
 * Defines the fuzz tests of one shard. Each shard has its own file so that they run in parallel.
 */
import { describe, expect, test } from "vitest";
import { seed } from "../support/random.ts";
import { inputsOf } from "./decoders.ts";
import { type Decoder, fuzz } from "./trial.ts";
import { startWatchdog } from "./watchdog.ts";

const all = Number(process.env["FUZZ_INPUTS"] ?? 2_000_000);

export function fuzzEach(decoders: readonly Decoder[]): void {
  describe("decoder accepts mutated input or rejects it with a documented error", () => {
    test.each(decoders)("$name", { timeout: 300_000 }, async (decoder) => {
      const inputs = inputsOf(decoder, all);
      const watchdog = startWatchdog(`npm run fuzz -- --decoder ${decoder.name} --seed ${seed}`);
      try {
        const tally = await fuzz(decoder, { seed, inputs, watchdog });
        expect(tally.inputs).toBe(inputs);
        // The mutations are ineffective if nearly all inputs are accepted or nearly all rejected.
        expect(tally.taken).toBeGreaterThan(inputs / 500);
        expect(tally.taken).toBeLessThan(inputs * 0.98);
      } finally {
        await watchdog.close();
      }
    });
  });
}
