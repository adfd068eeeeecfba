/**
 * `npm run sim -- --seed S [--seeds 10] [--jobs 2] [--until-event N]` compiles and runs the cluster
 * simulator; test/simulator/main.ts lists its flags. `--v8=FLAG` passes a flag to V8. `--same` checks determinism: the
 * trace must be identical across V8 optimisation settings and available Node versions. For a few
 * seeds, `--v8=--no-turbo-inlining` saves compilation time.
 */
import { execFile } from "node:child_process";
import { NodeDownloader, supportedNodeMajors } from "../support/nodes.mjs";
import { compile, compiledPath, runCompiled } from "../support/run-compiled.mjs";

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
const main = compiledPath("simulator");

if (argv.includes("--same")) await checkDeterminism();
else runCompiled("simulator", { flags: [...gcFlags, ...flags], programArgs });

async function checkDeterminism() {
  compile("simulator");
  const currentVersion = process.version;
  const runtimes = [
    { name: currentVersion, node: process.execPath, flags: [] },
    { name: `${currentVersion} (second run)`, node: process.execPath, flags: [] },
    { name: `${currentVersion} --no-opt`, node: process.execPath, flags: ["--no-opt"] },
    {
      name: `${currentVersion} --always-sparkplug`,
      node: process.execPath,
      flags: ["--always-sparkplug"],
    },
  ];
  const nodes = new NodeDownloader();
  for (const major of supportedNodeMajors) {
    if (currentVersion.startsWith(`v${major}.`)) continue;
    const { node, reason } = await nodes.fetch(major);
    runtimes.push({ name: `Node ${major}`, node, reason, flags: [] });
  }
  const traces = new Set();
  for (const { name, node, reason, flags: options } of runtimes) {
    if (node === undefined) {
      console.log(`${name.padEnd(28)} SKIPPED: ${reason}`);
      continue;
    }
    const { trace, seconds } = await runForTrace(node, options);
    traces.add(trace);
    console.log(`${name.padEnd(28)} ${trace} in ${seconds} s`);
  }
  console.log(traces.size === 1 ? "all traces are identical" : "DIFFERENT");
  process.exitCode = traces.size === 1 ? 0 : 1;
}

function runForTrace(node, options) {
  const startedAt = Date.now();
  return new Promise((resolve) => {
    execFile(
      node,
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
