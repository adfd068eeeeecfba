/** `npm run kills`: kills each participant at each step of a ring change. See run.ts. */
import { parseArgs } from "node:util";
import { seededRandom } from "../../../src/core/base/random.ts";
import { type RingChange, ringChanges } from "./changes.ts";
import { type Death, play } from "./play.ts";

const { values } = parseArgs({
  options: {
    seed: { type: "string", default: "1" },
    seeds: { type: "string", default: "1" },
    /** Comma-separated names of the ring changes to run. */
    only: { type: "string", default: ringChanges.map(({ name }) => name).join(",") },
    /** Approximate number of kills to sample per ring change. Default: all. */
    deaths: { type: "string", default: "Infinity" },
    /** Runs a single kill, given as `step,occurrence,victim`. */
    death: { type: "string" },
  },
});

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const wrongsMax = 10;
const columnsMax = 300;

const first = Number(values.seed);
for (let seed = first; seed < first + Number(values.seeds); seed++) {
  for (const change of ringChanges) {
    if (values.only.split(",").includes(change.name)) await killAll(change, seed);
  }
}

async function killAll(change: RingChange, seed: number): Promise<void> {
  const { moments, wrongs } = await play(change, seed);
  tell(change, seed, undefined, wrongs);
  const all = moments.flatMap(({ parties, ...moment }) =>
    parties.map((victim): Death => ({ ...moment, victim })),
  );
  const random = seededRandom(seed);
  const isWanted = (death: Death): boolean =>
    values.death === undefined
      ? random.below(all.length) < Number(values.deaths)
      : textOf(death) === values.death;
  const deaths = all.filter(isWanted);
  for (const death of deaths) {
    const played = await play(change, seed, death).catch((error: unknown) => ({
      hasDied: true,
      wrongs: [error instanceof Error ? (error.stack ?? error.message) : String(error)],
    }));
    const missed = played.hasDied ? [] : ["the kill point was not reached"];
    tell(change, seed, death, [...missed, ...played.wrongs]);
  }
  print(`seed ${seed}, ${change.name}: ${deaths.length} deaths of ${all.length}`);
}

function tell(
  { name }: RingChange,
  seed: number,
  death: Death | undefined,
  wrongs: readonly string[],
): void {
  if (wrongs.length === 0) return;
  const which = death === undefined ? "--deaths 0" : `--death "${textOf(death)}"`;
  print(`FAILED npm run kills -- --seed ${seed} --only ${name} ${which}`);
  for (const wrong of wrongs.slice(0, wrongsMax)) print(`VIOLATION ${wrong.slice(0, columnsMax)}`);
  process.exitCode = 1;
}

function textOf({ step, nth, victim }: Death): string {
  return `${step},${nth},${victim}`;
}
