#!/usr/bin/env node
/** The kvctl executable. The implementation is in program.ts. */

/** The value of `engines.node` in package.json. */
const nodeMajorMin = 26;
// Bun and Deno also report a Node version, which does not describe their JavaScript engine.
const isNode = !("bun" in process.versions || "deno" in process.versions);

// Set exitCode instead of calling process.exit, which could truncate buffered output.
if (isNode && Number.parseInt(process.versions.node, 10) < nodeMajorMin) {
  process.stderr.write(
    `error: kvctl requires Node ${nodeMajorMin} or later, but this is Node ${process.versions.node}; upgrade Node\n`,
  );
  process.exitCode = 1;
} else {
  // An older Node would fail while it loads a static import, before the check above.
  void import("./program.ts").then(async ({ runProgram }) => {
    process.exitCode = await runProgram(process.argv.slice(2), process);
  });
}
