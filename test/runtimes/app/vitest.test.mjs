/** Runs the scenarios under Vitest's default configuration. */
import { test, vi } from "vitest";
import { defineTests } from "./scenarios.cjs";

defineTests(test, (name) => import(name), {
  install: () => vi.useFakeTimers(),
  uninstall: () => vi.useRealTimers(),
  advance: (ms) => vi.advanceTimersByTime(ms),
});
