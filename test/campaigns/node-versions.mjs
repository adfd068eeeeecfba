/**
 * `npm run node-lines [-- 22 24]` runs the engine smoke test and the abstract-level suite on each
 * supported major version of Node, with native add-ons disabled. Versions that cannot be downloaded
 * are reported as skipped. Exits 1 if a check fails.
 */
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { NodeDownloader, runProgram, supportedNodeMajors } from "../support/nodes.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));
const requested = process.argv.slice(2);
const majors = requested.length > 0 ? requested : supportedNodeMajors;

const checks = [
  { name: "smoke", script: "test/support/smoke.mjs", successPattern: /^smoke: ok.* in (\d+ ms)$/m },
  {
    name: "abstract-level",
    script: "test/engine/abstract-level/run.mjs",
    successPattern: /^level-suite: (tests \d+ assertions \d+ failed 0)$/m,
  },
];

const nodes = new NodeDownloader();
const rows = [["line", "version", ...checks.map(({ name }) => name)]];
for (const major of majors) {
  const { node, reason } = await nodes.fetch(major);
  if (node === undefined) {
    rows.push([major, "skipped", reason]);
    continue;
  }
  const version = (await runProgram(node, ["--version"], root)).output.trim();
  const results = [];
  for (const check of checks) results.push(await runCheck(node, check));
  rows.push([major, version, ...results]);
}
const widths = rows[0].map((_, column) => Math.max(...rows.map((row) => row[column]?.length ?? 0)));
console.log("");
for (const row of rows) {
  console.log(
    row
      .map((cell, column) => cell.padEnd(widths[column]))
      .join("  ")
      .trimEnd(),
  );
}
if (rows.some((row) => row.some((cell) => cell.startsWith("FAILED")))) process.exitCode = 1;

async function runCheck(node, { name, script, successPattern }) {
  const { code, output } = await runProgram(node, ["--no-addons", join(root, script)], root);
  const found = successPattern.exec(output);
  if (code === 0 && found !== null) return found[1];
  console.log(`--- ${name} on ${node}: exit ${code}\n${output.slice(-4000)}`);
  return `FAILED, exit ${code}`;
}
