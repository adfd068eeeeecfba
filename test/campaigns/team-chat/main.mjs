/**
 * `npm run campaign -- team-chat [--kills 50] [--callers 4]` runs examples/team-chat on a directory, and
 * then on five nodes, the first of which serves that directory. While callers use the chat, it kills a
 * node or one of two indexers with SIGKILL, one at a time. Exits 1 if the stored data differs from what
 * the callers were told. Failed calls are only counted.
 */
import { parseArgs } from "node:util";
import { open } from "everwrite";
import { Build } from "../../compat/build.mjs";
import { ProcessCluster } from "../../support/process-cluster.mjs";
import { waitFor } from "../../support/wait-for.mjs";
import { begin, conclude, log } from "../campaign.mjs";
import { checkChat } from "./check.mjs";
import { Indexer } from "./indexer.mjs";
import { ChatLoad } from "./load.mjs";

const { values } = parseArgs({
  options: { kills: { type: "string", default: "50" }, callers: { type: "string", default: "4" } },
});
const postsOnDirectory = 50;
/** Each fault is followed by this many acknowledged posts, so that no two faults overlap. */
const postsBetweenKills = 10;

/** The first node has the directory's data, and the others join it. */
class GrownCluster extends ProcessCluster {
  seedFlags(node) {
    return node === this.nodes[0] ? [] : ["--join", this.nodes[0].address];
  }
}

const directory = begin("team-chat");
const cluster = new GrownCluster(new Build(), directory);
const load = new ChatLoad(Number(values.callers));
const problems = [];
/** The number of failures for each call, code and `applied`. */
const failureCounts = new Map();

await run().catch((error) => problems.push(error));
await cluster.close();
conclude("team-chat", directory, problems);

async function run() {
  const [first] = await cluster.create(1);
  await runChat(first.data, () => waitForPosts(postsOnDirectory));
  await cluster.start(first);
  await cluster.add(4, { timeoutMs: 600_000, intervalMs: 1_000 });
  log("the directory has grown to five nodes");
  await runChat(`everwrite://${cluster.addresses}`, async (indexers) => {
    for (let i = 1; i <= Number(values.kills); i++) {
      await waitForPosts(postsBetweenKills);
      const turn = Math.floor(i / 2);
      if (i % 2 === 0) await indexers[turn % indexers.length].kill();
      else await cluster.restart(cluster.nodes[turn % cluster.nodes.length], "SIGKILL");
      if (i % 10 === 0) log(`${i} kills, ${load.postCount} posts`);
    }
    await waitForPosts(postsBetweenKills);
  });
  const failedCount = failureCounts.values().reduce((sum, count) => sum + count, 0);
  log(`${load.callCount} calls; ${failedCount} calls or indexers failed`);
  for (const [kind, count] of failureCounts) log(`  ${count} × ${kind}`);
}

/** Runs the callers and two indexers until `action` has finished, and then checks the data. */
async function runChat(location, action) {
  await using db = await open(location);
  await using one = new Indexer(location, onFailure);
  await using other = new Indexer(location, onFailure);
  await load.runDuring(db, onFailure, () => action([one, other]));
  await waitFor("the indexers to reach the end of the outbox", async () => {
    return (await db.getNumber("position/indexer")) === (await db.getNumber("outbox"));
  });
  log(`${location}: ${await checkChat(db, load)}`);
}

function onFailure(call, { code, applied, message }) {
  if (code === undefined || applied === undefined) problems.push(`${call} failed: ${message}`);
  const kind = `${call}: ${code}, applied: ${applied}`;
  if (!failureCounts.has(kind)) log(`${kind}: ${message}`);
  failureCounts.set(kind, (failureCounts.get(kind) ?? 0) + 1);
}

function waitForPosts(count) {
  const target = load.postCount + count;
  return waitFor(`${count} more posts`, () => load.postCount >= target);
}
