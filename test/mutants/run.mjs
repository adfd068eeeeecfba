/**
 * `npm run mutants [-- NAME… | --set SET…] [--jobs N] [--titles]` applies each mutant to a copy of
 * the sources and runs the test that must fail. A surviving mutant marks an untested guarantee.
 * `--titles` runs whole files and prints the failing test, for the `Title:` line of a patch.
 */
import { availableParallelism } from "node:os";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { MutantRunner } from "./mutant-runner.mjs";
import { readPatches } from "./patches.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    set: { type: "string", multiple: true },
    jobs: { type: "string" },
    titles: { type: "boolean", default: false },
  },
});
const all = readPatches();
const sets = (values.set ?? []).flatMap((text) => text.split(","));
const patches = all.filter(({ name, set }) => {
  const isAny = positionals.length === 0 && sets.length === 0;
  return isAny || positionals.includes(name) || sets.includes(set);
});
const jobs = Math.max(1, Number(values.jobs ?? Math.min(2, availableParallelism())) || 1);

const startedAt = Date.now();
const survivors = [];
const width = Math.max(...patches.map(({ name }) => name.length));
const queue = [...patches];
await Promise.all(Array.from({ length: Math.min(jobs, patches.length) }, runWorker));
const seconds = Math.round((Date.now() - startedAt) / 1000);
const killed = patches.length - survivors.length;
console.log(`\n${killed} of ${patches.length} mutants killed in ${seconds} s`);
if (survivors.length > 0) console.log(`survived: ${survivors.join(", ")}`);
process.exitCode = survivors.length > 0 || patches.length === 0 ? 1 : 0;

async function runWorker() {
  const runner = new MutantRunner(root);
  for (let patch = queue.shift(); patch !== undefined; patch = queue.shift()) {
    const patchStartedAt = Date.now();
    const verdict = await runner.judge(values.titles ? { ...patch, title: "" } : patch);
    if (!verdict.isKilled) survivors.push(patch.name);
    const mark = verdict.isKilled ? "killed by" : "SURVIVED ";
    const elapsed = `${((Date.now() - patchStartedAt) / 1000).toFixed(1)} s`;
    console.log(
      `${patch.name.padEnd(width)}  ${mark}  ${patch.killer}  ${elapsed}  ${verdict.detail}`,
    );
    if (values.titles) console.log(`TITLE ${patch.name}: ${verdict.title}`);
  }
  await runner.close();
}
