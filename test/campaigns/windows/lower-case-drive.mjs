/** Builds through a path with a lower-case drive letter, and starts the result. */
import { execFileSync } from "node:child_process";
import { resolve } from "node:path";

const script = resolve("bin/build.mjs").replace(/^[A-Z]:/, (drive) => drive.toLowerCase());
execFileSync(process.execPath, [script], { stdio: "inherit" });
execFileSync(process.execPath, ["dist/bin/kvctl.js", "--version"], { stdio: "inherit" });
