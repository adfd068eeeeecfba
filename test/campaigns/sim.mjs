/**
 * `npm run sim -- --seed S [--seeds 10] [--jobs 2] [--until-event N]` runs the cluster
 * simulator; test/simulator/main.ts lists its flags. `--v8=FLAG` passes a flag to V8. `--same` checks determinism: the
 * trace must be identical across runs and V8 optimisation settings. For a few
 * seeds, `--v8=--no-turbo-inlining` saves compilation time.
 */
import { execFile } from "node:child_process";
import { mainPath, runMain } from "../support/programs.mjs";

/** A larger heap halves the number of collections. The workers leave no core for parallel GC. */
const gcFlags = [
  "--min-semi-space-size=32",
  "--max-semi-space-size=32",
  "--initial-old-space-size=512",
  "--single-threaded-gc",
  "--no-flush-bytecode",
];

const argv = process.argv.slice(2);
const isWrapperFlag = (arg) => arg === "--same" || arg.startsWith("--v8=");
const flags = argv.filter((arg) => arg.startsWith("--v8=")).map((arg) => arg.slice(5));
const programArgs = argv.filter((arg) => !isWrapperFlag(arg));
const main = mainPath("simulator");

if (argv.includes("--same")) await checkDeterminism();
else runMain("simulator", { flags: [...gcFlags, ...flags], programArgs });

async function checkDeterminism() {
  const runs = {
    "first run": [],
    "second run": [],
    "--no-opt": ["--no-opt"],
    "--always-sparkplug": ["--always-sparkplug"],
  };
  const traces = new Set();
  for (const [name, options] of Object.entries(runs)) {
    const { trace, seconds } = await runForTrace(options);
    traces.add(trace);
    console.log(`${name.padEnd(28)} ${trace} in ${seconds} s`);
  }
  console.log(traces.size === 1 ? "all traces are identical" : "DIFFERENT");
  process.exitCode = traces.size === 1 ? 0 : 1;
}

function runForTrace(options) {
  const startedAt = Date.now();
  return new Promise((resolve) => {
    execFile(
      process.execPath,
      [...options, main, ...programArgs],
      { maxBuffer: 64 << 20 },
      (_error, stdout) => {
        const traces = [...stdout.matchAll(/trace ([0-9a-f]{64})/g)].map(([, trace]) => trace);
        const trace = traces.length === 0 ? `no trace: ${stdout.slice(-200)}` : traces.join(" ");
        resolve({ trace, seconds: ((Date.now() - startedAt) / 1000).toFixed(1) });
      },
    );
  });
}
