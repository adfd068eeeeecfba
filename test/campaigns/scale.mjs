/**
 * `npm run scale -- [--nodes 10,50,100,500] [--json] [--svg FILE]` simulates clusters of several
 * sizes and reports their overhead and convergence time.
 */
import { join } from "node:path";
import { runCompiled } from "../support/run-compiled.mjs";

runCompiled(join("simulator", "scale"));
