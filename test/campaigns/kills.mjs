/**
 * `npm run kills -- [--seed 1] [--seeds 1] [--only join,leave,replacement] [--deaths 50]` simulates
 * membership changes and kills each participating node at each step. Exits 1 on data loss.
 */
import { join } from "node:path";
import { runCompiled } from "../support/run-compiled.mjs";

runCompiled(join("simulator", "kills"));
