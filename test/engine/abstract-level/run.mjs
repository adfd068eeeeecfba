/**
 * Runs the abstract-level conformance suite against the built package:
 * `node --no-addons test/engine/abstract-level/run.mjs`.
 * Prints each failed assertion, then a machine-readable summary line. The process must tolerate the
 * hundreds of databases that the suite leaves open.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import suite from "abstract-level/test/index.js";
import tape from "tape";
import { EverwriteLevel } from "../../../dist/native-free-engine/level.js";
import { scaled } from "../../support/timeouts.mjs";

/**
 * The suite's test and assertion counts with every feature enabled. Lower counts mean that tests
 * were skipped.
 */
const testsMin = 1464;
const assertionsMin = 5120;
const timeoutMs = scaled(400_000);

const totals = { tests: 0, assertions: 0, failed: 0 };
const scratch = mkdtempSync(join(tmpdir(), "everwrite-level-suite-"));
const started = Date.now();
const databases = [];
let current = "";
let finished = false;

// Count a crash or timeout as a failure, even if all earlier assertions passed.
process.on("exit", () => {
  if (!finished) fail(`the suite stopped in "${current}"`);
  rmSync(scratch, { recursive: true, force: true });
  const { tests, assertions, failed } = totals;
  console.log(`level-suite: tests ${tests} assertions ${assertions} failed ${failed}`);
  process.exitCode = failed > 0 ? 1 : 0;
});
setTimeout(() => process.exit(1), timeoutMs).unref();

// Use a separate harness, because tape's default harness sets the exit code itself.
const test = tape.createHarness();
test.createStream({ objectMode: true }).on("data", count).on("end", finish);

suite({
  test,
  factory(options) {
    const db = new EverwriteLevel(join(scratch, String(databases.length)), options);
    databases.push(db);
    return db;
  },
});

function count(row) {
  if (row.type === "test") {
    totals.tests += 1;
    current = row.name;
  }
  if (row.type !== "assert") return;
  totals.assertions += 1;
  if (row.ok || row.todo || row.skip) return;
  fail(`${current}: ${row.name}`);
  console.log(row.error?.stack ?? { expected: row.expected, actual: row.actual });
}

async function finish() {
  finished = true;
  const { tests, assertions } = totals;
  if (tests < testsMin) fail(`only ${tests} tests ran, ${testsMin} were expected`);
  if (assertions < assertionsMin) {
    fail(`only ${assertions} assertions ran, ${assertionsMin} were expected`);
  }
  // Deno does not report shared objects.
  const { sharedObjects = [] } = process.report.getReport();
  const addons = sharedObjects.filter((path) => path.endsWith(".node"));
  if (addons.length > 0) fail(`native add-ons were loaded: ${addons.join(", ")}`);
  const seconds = ((Date.now() - started) / 1000).toFixed(1);
  const megabytes = Math.round(process.memoryUsage.rss() / 2 ** 20);
  console.log(
    `${databases.length} databases in ${seconds} s, ${megabytes} MiB, node ${process.version}`,
  );
  // Windows cannot delete an open database. The suite has replaced methods of some databases.
  await Promise.allSettled(databases.map(async (db) => EverwriteLevel.prototype._close.call(db)));
  process.exit();
}

function fail(what) {
  totals.failed += 1;
  console.log(`not ok: ${what}`);
}
