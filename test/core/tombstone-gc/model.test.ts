/** Clean-up under everything at once: what is right withstands it, and each mutant does not. */
import { describe, expect, test } from "vitest";
import { applyWatermark, isBelowWatermark } from "../../../src/core/versions/gc-watermark.ts";
import { GcModel, type GcOutcome, type GcScenario, type Mutant } from "../../support/gc-model.ts";
import { sized } from "../../support/test-size.ts";

const first = Number(process.env["SEED"] ?? 1);
const runs = Number(process.env["RUNS"] ?? sized({ short: 32, long: 96 }));
const steps = 1_200;
/** Runs after which a mutant that is alive is one that the model cannot tell. */
const runsMax = 1_500;

const settings: readonly GcScenario[] = (["none", "power", "wipe", "old disk"] as const).flatMap(
  (diskFault) =>
    [false, true].flatMap((expiry) => [
      { diskFault, moves: false, hasTwoDcs: false, expiry },
      { diskFault, moves: true, hasTwoDcs: false, expiry },
      { diskFault, moves: false, hasTwoDcs: true, expiry },
      { diskFault, moves: true, hasTwoDcs: true, expiry },
    ]),
);

function isWell({ lost, resurrected, expired, divergent, uncollected }: GcOutcome): boolean {
  return lost + resurrected + expired + divergent + uncollected === 0;
}

test(`${runs} runs lose nothing, bring nothing back, and leave nothing`, () => {
  let [rounds, acked] = [0, 0];
  for (let seed = first; seed < first + runs; seed++) {
    const setting = settings[seed % settings.length]!;
    const outcome = new GcModel(seed, {}, setting).run(steps);
    rounds += outcome.rounds;
    acked += outcome.acked;
    const why = `SEED=${seed} RUNS=1 ${JSON.stringify(setting)}`;
    expect({ ...outcome, rounds: 0, acked: 0 }, why).toEqual({
      lost: 0,
      resurrected: 0,
      expired: 0,
      divergent: 0,
      uncollected: 0,
      rounds: 0,
      acked: 0,
    });
  }
  // Some before the end, and one after it, in each run.
  expect(rounds).toBeGreaterThan(2 * runs);
  expect(acked).toBeGreaterThan(20 * runs);
});

test("a disk that grows older between a cut and its promise is promised for by nobody", () => {
  const setting: GcScenario = {
    diskFault: "old disk",
    moves: false,
    hasTwoDcs: false,
    expiry: false,
  };
  const outcome = new GcModel(238, {}, setting).run(steps);
  expect(isWell(outcome), JSON.stringify(outcome)).toBe(true);
});

/** Entries below the floor go one by one, though others of the same key are above it. */
const entryStrip: Mutant = {
  rules: {
    applyWatermark: (versions, floor) => {
      const whole = applyWatermark(versions, floor);
      if (whole !== versions) return whole;
      const vector = versions.vector.filter((entry) => !isBelowWatermark(floor, entry));
      return {
        ...versions,
        vector,
        dots: versions.dots.filter((dot) => !isBelowWatermark(floor, dot)),
      };
    },
  },
};

interface Case {
  readonly name: string;
  readonly mutant: Mutant;
  readonly diskFault?: GcScenario["diskFault"];
  readonly moves?: boolean;
  readonly hasTwoDcs?: boolean;
  readonly expiry?: boolean;
  /** Where the first killing seed was found: a change of the model may move it. */
  readonly from: number;
}

const cases: readonly Case[] = [
  {
    name: "counters per key, begun anew after it is forgotten",
    mutant: { countersPerKey: true },
    from: 11,
  },
  { name: "tombstones that go by the clock", mutant: { dropsByTime: "deleted" }, from: 38 },
  {
    name: "expired values that go by the clock, with what they replaced",
    mutant: { dropsByTime: "expired" },
    moves: true,
    expiry: true,
    from: 9,
  },
  { name: "a past that is stripped entry by entry", mutant: entryStrip, from: 8 },
  {
    name: "old messages taken as new ones",
    mutant: { rules: { dropStaleSiblings: (v) => v } },
    from: 1,
  },
  { name: "a cut from the end of the round", mutant: { lateCut: true }, from: 43 },
  { name: "rounds while hints are kept", mutant: { looseIgnoresHints: true }, from: 819 },
  {
    name: "a stand-in that keeps its actor after it gave its hints away",
    mutant: { reusesFallbackActor: true },
    from: 40,
  },
  {
    name: "an actor that outlives a loss",
    mutant: { keepsActor: true },
    diskFault: "old disk",
    from: 272,
  },
  {
    name: "an old disk that vouches for what it holds",
    mutant: { trustsOldDisk: true },
    diskFault: "old disk",
    from: 14,
  },
  {
    name: "an old disk that keeps what lies below the floor",
    mutant: { rules: { dropBelowWatermark: (v) => v } },
    diskFault: "old disk",
    from: 14,
  },
];

describe("a mutant is killed:", () => {
  for (const {
    name,
    mutant,
    diskFault = "none",
    moves = false,
    hasTwoDcs = false,
    expiry = false,
    from,
  } of cases) {
    test(name, () => {
      const setting = { diskFault, moves, hasTwoDcs, expiry };
      for (let seed = from; seed < from + runsMax; seed++) {
        const outcome = new GcModel(seed, mutant, setting).run(steps);
        if (isWell(outcome)) continue;
        expect(isWell(new GcModel(seed, {}, setting).run(steps)), `SEED=${seed}`).toBe(true);
        return;
      }
      expect.fail(`it is alive after ${runsMax} runs`);
    }, 600_000);
  }
});
