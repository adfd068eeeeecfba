/** The entry point for bundlers: `node BUNDLE MEGABYTES`. CommonJS has no top-level await. */
import { runChecks } from "./bundled-checks.mjs";

void runChecks(Number(process.argv[2])).then((result) => console.log(JSON.stringify(result)));
