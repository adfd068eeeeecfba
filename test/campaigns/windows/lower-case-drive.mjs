/** Builds through a path with a lower-case drive letter, and starts the result. */
import { execFileSync } from "node:child_process";
import { rmSync } from "node:fs";
import { resolve } from "node:path";

// Otherwise the build finds that dist/ is current, and does nothing.
rmSync("dist/build-stamp", { force: true });
const script = resolve("bin/build.mjs").replace(/^[A-Z]:/, (drive) => drive.toLowerCase());
execFileSync(process.execPath, [script], { stdio: "inherit" });
execFileSync(process.execPath, ["dist/bin/kvctl.js", "--version"], { stdio: "inherit" });
