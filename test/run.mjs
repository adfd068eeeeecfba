/**
 * `npm test`: builds the package, runs the tests in parallel with the other checks, and prints "N
 * passed, N failed". A failed step does not stop the others. A step that reports no test count,
 * such as a type check, counts as one test. With `--long` (`npm run test:long`), the tests run at
 * full size, followed by the mutation tests.
 */
import { spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";

const isLong = process.argv.includes("--long");
if (isLong) process.env.TEST_LONG = "1";

const scratch = mkdtempSync(join(tmpdir(), "everwrite-test-"));
const report = join(scratch, "vitest.json");

/**
 * The steps of a test run. Each has a name, a command and optionally a `count` function that
 * returns its numbers of passed and failed tests.
 */
const declarations = { name: "declarations", command: ["tsc", "-p", "tsconfig.json"] };
const build = { name: "build", command: ["node", ".build.mjs"] };
const tests = {
  name: "tests",
  command: [
    ...["vitest", "run", "--config", "test/vitest.config.ts"],
    ...["--reporter=default", "--reporter=json", `--outputFile.json=${report}`],
  ],
  count: countVitest,
  // Stream the output of long steps. Other steps print their output when they finish.
  isLive: true,
};
/** These need no build, so they use the cores that the build leaves idle. */
const sourceChecks = [
  { name: "lint and format", command: ["biome", "check", "--error-on-warnings", "."] },
  { name: "console types", command: ["tsc", "-p", "src/console"] },
];
const buildChecks = [
  { name: "unused code", command: ["knip"] },
  { name: "package", command: ["publint", "--strict", "--pack", "npm"] },
  {
    name: "abstract-level suite",
    command: ["node", "--no-addons", "test/engine/abstract-level/run.mjs"],
    count: countLevel,
  },
];
const mutants = {
  name: "mutants",
  command: ["node", "test/mutants/run.mjs"],
  count: countMutants,
  isLive: true,
};

const total = { passed: 0, failed: 0, skipped: 0 };
const failures = [];
const startedAt = Date.now();
const sourceChecked = runInSequence(sourceChecks);
await runInSequence([declarations, build]);
await Promise.all([runInSequence([tests]), sourceChecked.then(() => runInSequence(buildChecks))]);
if (isLong) await runInSequence([mutants]);
rmSync(scratch, { recursive: true, force: true });

const seconds = ((Date.now() - startedAt) / 1000).toFixed(0);
process.stdout.write(`\n${seconds} s total\n`);
if (total.skipped > 0) process.stdout.write(`\n${total.skipped} skipped\n`);
if (failures.length > 0) process.stdout.write(`\nfailed: ${failures.join(", ")}\n`);
process.stdout.write(`\n${total.passed} passed, ${total.failed} failed\n`);
process.exitCode = total.failed > 0 ? 1 : 0;

async function runInSequence(steps) {
  for (const step of steps) {
    const title = `\n=== ${step.name}: ${step.command.slice(0, 3).join(" ")}\n`;
    if (step.isLive) process.stdout.write(title);
    const started = Date.now();
    const { code, output } = await run(step);
    const counted = count(step, code, output);
    if (counted.failed > 0) failures.push(step.name);
    total.passed += counted.passed;
    total.failed += counted.failed;
    total.skipped += counted.skipped ?? 0;
    const seconds = ((Date.now() - started) / 1000).toFixed(1);
    const summary = `=== ${step.name}: ${counted.failed > 0 ? "FAILED" : "ok"}, ${seconds} s\n`;
    process.stdout.write(step.isLive ? summary : title + output + summary);
  }
}

/** Runs a command from node_modules/.bin and returns its exit code and last 64 KiB of output. */
function run({ command: [program, ...args], isLive }) {
  return new Promise((resolve) => {
    const path = [join(process.cwd(), "node_modules", ".bin"), process.env.PATH].join(delimiter);
    const child = spawn(program, args, {
      env: { ...process.env, PATH: path },
      stdio: ["ignore", "pipe", isLive ? "inherit" : "pipe"],
      shell: process.platform === "win32",
    });
    let output = "";
    const add = (chunk) => {
      if (isLive) process.stdout.write(chunk);
      output = (output + chunk).slice(-65536);
    };
    child.stdout.on("data", add);
    child.stderr?.on("data", add);
    child.on("error", (error) => resolve({ code: 1, output: String(error) }));
    child.on("close", (code) => resolve({ code: code ?? 1, output }));
  });
}
function count(step, code, output) {
  if (step.count === undefined) return { passed: code === 0 ? 1 : 0, failed: code === 0 ? 0 : 1 };
  const counted = step.count(output);
  // A missing summary or a nonzero exit code counts as a failure, even if no test failed.
  if (counted === undefined) return { passed: 0, failed: 1 };
  if (code !== 0 && counted.failed === 0) return { ...counted, failed: 1 };
  return counted;
}

function countVitest() {
  try {
    const { numPassedTests, numFailedTests, numPendingTests } = JSON.parse(
      readFileSync(report, "utf8"),
    );
    if (numPassedTests + numFailedTests === 0) return undefined;
    return { passed: numPassedTests, failed: numFailedTests, skipped: numPendingTests };
  } catch {
    return undefined;
  }
}

/** Parses a summary such as "level-suite: tests 1467 assertions 5130 failed 0". */
function countLevel(output) {
  const found = /^level-suite: tests (\d+) assertions \d+ failed (\d+)$/m.exec(output);
  if (found === null) return undefined;
  const failed = Number(found[2]);
  return { passed: Number(found[1]) - failed, failed };
}

/** Parses a summary such as "53 of 53 mutants killed in 80 s". Each mutant counts as a test. */
function countMutants(output) {
  const found = /^(\d+) of (\d+) mutants killed/m.exec(output);
  if (found === null) return undefined;
  const passed = Number(found[1]);
  return { passed, failed: Number(found[2]) - passed };
}
