/**
 * Runs the README's commands with Windows Node under Wine, in a clone with `core.autocrlf=true`.
 * The clone includes uncommitted changes to tracked files. Needs Debian on x64.
 *
 *   npm run campaign -- windows [STEP…] [test/PATH…] [--dir DIR]
 *
 * The steps are install, build, demo, readme, open and test; the default is all. A path selects test
 * files. DIR keeps Wine's prefix, the clone and the logs between runs, and serves one run at a time.
 */
import { execFileSync } from "node:child_process";
import { existsSync, rmSync } from "node:fs";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { unnamedSkipReason } from "../../runner/file-log.mjs";
import { scaled } from "../../support/timeouts.mjs";
import { Wine } from "./wine.mjs";

const root = join(import.meta.dirname, "../../..");
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { dir: { type: "string", default: join(homedir(), ".cache/everwrite/windows") } },
});
const directory = resolve(values.dir);
// The name has a space, as many home directories on Windows do.
const clone = join(directory, "the clone");
const testPaths = positionals.filter((word) => word.startsWith("test/"));

const steps = {
  install: { minutes: 20, command: "npm ci --prefer-offline --no-audit --no-fund" },
  build: { minutes: 5, command: "node test/campaigns/windows/lower-case-drive.mjs" },
  demo: { minutes: 15, command: "npm run demo" },
  readme: { minutes: 15, command: "node test/campaigns/windows/readme.mjs" },
  open: { minutes: 10, command: "node test/runtimes/app/open.mjs" },
  test: { minutes: 60, command: ["npm test --", ...testPaths].join(" ") },
};

const selected = selectSteps();
const wine = new Wine(directory);
wine.install();
process.on("exit", () => wine.stop());
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(130));
checkOut();
const failed = [];
for (const name of selected) {
  if (failed.includes("install") || !(await runStep(name))) failed.push(name);
}
if (failed.length > 0) console.log(`\nfailed: ${failed.join(", ")}`);
console.log(`\nsteps: ${selected.length - failed.length} passed, ${failed.length} failed`);
process.exitCode = failed.length > 0 ? 1 : 0;

function selectSteps() {
  const names = Object.keys(steps);
  const wanted = positionals.map((word) => (testPaths.includes(word) ? "test" : word));
  const unknown = wanted.find((name) => !names.includes(name));
  if (unknown !== undefined) {
    console.error(`there is no step "${unknown}"; use ${names.join(", ")} or a path in test/`);
    process.exit(2);
  }
  if (wanted.length === 0) return names;
  if (!existsSync(join(clone, "node_modules/.package-lock.json"))) wanted.push("install");
  if (["demo", "readme", "open"].some((name) => wanted.includes(name))) wanted.push("build");
  return names.filter((name) => wanted.includes(name));
}

function checkOut() {
  const git = (cwd, ...args) => execFileSync("git", args, { cwd, encoding: "utf8" }).trim();
  // "stash create" changes neither the working tree nor the list of stashes.
  const commit = git(root, "stash", "create") || git(root, "rev-parse", "HEAD");
  if (selected.includes("install")) {
    rmSync(clone, { recursive: true, force: true });
    git(root, "clone", "-q", "--shared", "--no-checkout", "-c", "core.autocrlf=true", ".", clone);
  }
  git(clone, "checkout", "-q", "--force", "--detach", commit);
  // Each line starts with the line ends in the index and in the working tree.
  const converted = git(clone, "ls-files", "--eol").match(/^i\/(\S+) +w\/(?!\1 ).*/m);
  if (converted) throw new Error(`git converted a file; check .gitattributes: ${converted[0]}`);
}

async function runStep(name) {
  const { command, minutes } = steps[name];
  const startedAt = Date.now();
  const { exited, output, logPath } = wine.start(name, command, clone);
  console.log(`\n=== ${name}: ${command} > ${logPath}`);
  let problem;
  const onDeadline = () => {
    problem = "it passed its deadline";
    wine.stop();
  };
  const deadline = setTimeout(onDeadline, scaled(minutes * 60_000));
  const code = await exited;
  clearTimeout(deadline);
  if (code !== 0) problem ??= `it exited with code ${code}`;
  if (output().includes(unnamedSkipReason)) problem ??= "a test was skipped without a reason";
  const verdict = problem === undefined ? "ok" : `FAILED because ${problem}`;
  console.log(
    `${output()}=== ${name}: ${verdict}, ${Math.round((Date.now() - startedAt) / 1000)} s`,
  );
  return problem === undefined;
}
