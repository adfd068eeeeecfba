/**
 * Whatever is done to the engine, in whatever order, it answers as a sorted map would. Random
 * operations over absurd presets. SEED, SEEDS (how many seeds each) and MODEL_STEPS scale it.
 */
import { describe, expect, test } from "vitest";
import { checkModel } from "../support/model.ts";
import { presets } from "../support/model-presets.ts";
import { seed } from "../support/random.ts";
import { sized } from "../support/test-size.ts";

const seeds = Number(process.env["SEEDS"] ?? sized({ short: 1, long: 2 }));
const steps = Number(process.env["MODEL_STEPS"] ?? sized({ short: 250, long: 600 }));
const timeout = 60_000 + seeds * steps * 100;

describe(`against a sorted map, from seed ${seed}`, () => {
  test("there are many presets, each with a name of its own", () => {
    expect(new Set(presets.map((preset) => preset.name)).size).toBeGreaterThanOrEqual(12);
  });

  for (const preset of presets) {
    test(
      preset.name,
      async () => {
        for (let i = 0; i < seeds; i++) {
          await checkModel(preset, seed + i, Math.ceil(steps / (preset.stepCost ?? 1)));
        }
      },
      timeout,
    );
  }
});
