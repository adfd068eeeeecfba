/** `npm run fuzz` compiles and runs test/fuzz/main.ts, which documents the flags. */
import { runCompiled } from "../support/run-compiled.mjs";

runCompiled("fuzz");
