/**
 * Kills the sender, receiver or proposer at a sample of the steps of a ring change under load. The
 * change must resume or succeed on retry, without data loss. `npm run kills` covers every step.
 */
import { expect, test } from "vitest";
import { sized } from "../support/test-size.ts";
import { ringChanges } from "./kills/changes.ts";
import { type Death, type Moment, play } from "./kills/play.ts";

const seed = Number(process.env["SEED"] ?? 1);

/**
 * Picks one kill per kind of step, rotating the victim and the occurrence (first, middle, last).
 */
function deathsAt(moments: readonly Moment[]): readonly Death[] {
  const steps = [...new Set(moments.map(({ step }) => step))];
  return steps.map((each, i): Death => {
    const times = moments.filter((moment) => moment.step === each);
    const place = Math.round(((times.length - 1) * (i % 3)) / 2);
    const { step, nth, parties } = times[place]!;
    return { step, nth, victim: parties[i % parties.length]! };
  });
}

test.each(ringChanges.map((change, i) => [change.name, change, seed + i] as const))(
  "a %s completes without data loss when a node is killed at any step",
  async (name, change, at) => {
    const { moments, wrongs } = await play(change, at);
    expect(wrongs).toEqual([]);
    const deaths = deathsAt(moments);
    expect(deaths.map(({ step }) => step)).toEqual(
      expect.arrayContaining(["sending transfer-chunk", "sending accept", "saving ring"]),
    );
    for (const death of deaths.filter((_, i) => (i + at) % sized({ short: 3, long: 1 }) === 0)) {
      const why = `npm run kills -- --seed ${at} --only ${name}: ${JSON.stringify(death)}`;
      const { hasDied, wrongs: found } = await play(change, at, death);
      expect({ hasDied, found }, why).toEqual({ hasDied: true, found: [] });
    }
  },
  600_000,
);
