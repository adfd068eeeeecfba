/**
 * Defines the fuzz tests of one shard. Each shard has its own file so that they run in parallel.
 */
import { describe, expect, test } from "vitest";
import { seed } from "../support/random.ts";
import { inputCountOf } from "./decoders.ts";
import { type FuzzTarget, fuzz } from "./fuzzer.ts";
import { startWatchdog } from "./watchdog.ts";

const totalInputs = Number(process.env["FUZZ_INPUTS"] ?? 2_000_000);

export function defineFuzzTests(decoders: readonly FuzzTarget[]): void {
  describe("decoder accepts mutated input or rejects it with a documented error", () => {
    test.each(decoders)("$name", { timeout: 300_000 }, async (decoder) => {
      const inputs = inputCountOf(decoder, totalInputs);
      const watchdog = startWatchdog(`npm run fuzz -- --decoder ${decoder.name} --seed ${seed}`);
      try {
        const stats = await fuzz(decoder, { seed, inputs, watchdog });
        expect(stats.inputs).toBe(inputs);
        // The mutations are ineffective if nearly all inputs are accepted or nearly all rejected.
        expect(stats.accepted).toBeGreaterThan(inputs / 500);
        expect(stats.accepted).toBeLessThan(inputs * 0.98);
      } finally {
        await watchdog.close();
      }
    });
  });
}
