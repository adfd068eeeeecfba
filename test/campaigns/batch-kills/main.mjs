/**
 * `npm run campaign -- batch-kills [--kills 200]`: kills a process with SIGKILL while it writes keys, batches
 * and transactions to a directory, and then opens the directory. Exits 1 if an acknowledged write is lost, a
 * transaction is torn, or the bucket's count differs from its listing.
 */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { open } from "../../../dist/src/index.js";
import { TestProcess } from "../../support/kvctl-process.mjs";
import { begin, conclude, log } from "../campaign.mjs";
import { loads } from "./loads.mjs";

const { values } = parseArgs({ options: { kills: { type: "string", default: "200" } } });
/** More than a writer can finish, so that rounds rise from one writer to the next. */
const roundsPerWriter = 1_000_000;
const directory = begin("batch-kills");
const data = join(directory, "data");
const lastRounds = new Map();
const problems = [];
let acknowledgedCount = 0;
for (let kill = 1; kill <= Number(values.kills) && problems.length === 0; kill++) {
  await runWriter(kill * roundsPerWriter);
  await checkDirectory();
  if (kill % 10 === 0) log(`${kill} kills, ${acknowledgedCount} acknowledged rounds`);
}
conclude("batch-kills", directory, problems);

async function runWriter(firstRound) {
  const script = join(import.meta.dirname, "writer.mjs");
  const writer = new TestProcess([process.execPath, script, data, `${firstRound}`], {
    stdio: "pipe",
  });
  // The slowest load has then finished a round.
  await writer.prints("setMany");
  await sleep(600 * Math.random());
  writer.child.kill("SIGKILL");
  await writer.exited;
  if (writer.stderr !== "") problems.push(`the writer failed: ${writer.stderr}`);
  for (const line of writer.stdout.split("\n").slice(0, -1)) {
    lastRounds.set(...JSON.parse(line));
    acknowledgedCount += 1;
  }
}

async function checkDirectory() {
  await using db = await open(data);
  for (const [name, { check }] of Object.entries(loads)) {
    const problem = await check(db, lastRounds.get(name) ?? 0);
    if (problem !== undefined) problems.push(`${name}: ${problem}`);
  }
  const [counted, listed] = [await db.count(), (await db.keys().toArray()).length];
  if (counted !== listed) problems.push(`count returns ${counted}, but ${listed} keys are listed`);
}
