/** Runs the scenarios without a test runner, and checks that `require` and `import` share code. */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import * as main from "everwrite";
import * as engine from "everwrite/engine";
import * as level from "everwrite/level";
import { inTemporaryDirectory, scenarios } from "./scenarios.cjs";

const require = createRequire(import.meta.url);
assert.equal(require("everwrite").ClusterError, main.ClusterError);
assert.equal(require("everwrite/engine").EngineError, engine.EngineError);
assert.equal(require("everwrite/level").EverwriteLevel, level.EverwriteLevel);

for (const scenario of scenarios) {
  await inTemporaryDirectory((directory) => scenario({ main, engine, level }, directory));
  console.log(`${scenario.name}: ok`);
}
