/** `npm run kills`: whoever takes part in a change of the ring dies at each step. See play.ts. */
import { parseArgs } from "node:util";
import { seededRandom } from "../../../src/core/base/random.ts";
import { type RingChange, ringChanges } from "./changes.ts";
import { type Death, play } from "./play.ts";

const { values } = parseArgs({
  options: {
    seed: { type: "string", default: "1" },
    seeds: { type: "string", default: "1" },
    /** Only these changes, separated by commas. */
    only: { type: "string", default: ringChanges.map(({ name }) => name).join(",") },
    /** So many deaths of each change, chosen by the seed; all by default. */
    deaths: { type: "string", default: "Infinity" },
    /** Only this one: a step, how often it has been done by then, and who dies, with commas. */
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
    const missed = played.hasDied ? [] : ["nobody died"];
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
  for (const wrong of wrongs.slice(0, wrongsMax)) print(`WRONG ${wrong.slice(0, columnsMax)}`);
  process.exitCode = 1;
}

function textOf({ step, nth, victim }: Death): string {
  return `${step},${nth},${victim}`;
}
