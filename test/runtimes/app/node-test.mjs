/** Runs the scenarios under node:test. */
import { mock, test } from "node:test";
import { defineTests } from "./scenarios.cjs";

defineTests(test, (name) => import(name), {
  install: () => mock.timers.enable(),
  uninstall: () => mock.timers.reset(),
  advance: (ms) => mock.timers.tick(ms),
});
