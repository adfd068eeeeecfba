/** Runs every load until it is killed, and prints each acknowledged round. Arguments: DIRECTORY FIRST_ROUND */
import { writeSync } from "node:fs";
import { open } from "../../../dist/src/index.js";
import { loads } from "./loads.mjs";

const [directory, firstRound] = process.argv.slice(2);
const db = await open(directory);
await Promise.all(
  Object.entries(loads).map(async ([name, { write }]) => {
    for (let round = Number(firstRound); ; round++) {
      await write(db, round);
      writeSync(1, `${JSON.stringify([name, round])}\n`);
    }
  }),
);
