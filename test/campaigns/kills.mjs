/**
 * `npm run kills -- [--seed 1] [--seeds 1] [--only join,leave,replacement] [--deaths 50]`: a node
 * joins, leaves or takes the place of one that lost its disk, and at every single step of that
 * whoever takes part in it is killed, in virtual time. Exits 1 when anything was lost.
 */
import { join } from "node:path";
import { runCompiled } from "../support/run-compiled.mjs";

runCompiled(join("simulator", "kills"));
