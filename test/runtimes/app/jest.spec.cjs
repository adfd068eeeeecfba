/** Runs the scenarios under Jest's default configuration. */
const { defineTests } = require("./scenarios.cjs");

defineTests(test, require, {
  install: () => jest.useFakeTimers(),
  uninstall: () => jest.useRealTimers(),
  advance: (ms) => jest.advanceTimersByTime(ms),
});
