/** Checks which results of a mutant's run and its control run count as a kill. */
import { expect, test } from "vitest";
import { confirmKill, toVerdict } from "./verdicts.mjs";

function verdictOf(state, { message = "", loadErrors = [] } = {}) {
  const result = () => ({ state, errors: [{ name: "Error", message }] });
  const module = {
    moduleId: "a.test.ts",
    errors: () => loadErrors,
    children: { allTests: () => [{ fullName: "a test", result }] },
  };
  return toVerdict({ testModules: [module], unhandledErrors: [] }, [module]);
}

const runs = {
  passes: verdictOf("passed"),
  fails: verdictOf("failed", { message: "expected 1 to be 2" }),
  "times out": verdictOf("failed", { message: "Test timed out in 5000ms." }),
  "finds no test": verdictOf("skipped"),
  "does not load": verdictOf("skipped", { loadErrors: [new Error("missing module")] }),
};

test.each([
  ["fails", "passes", true],
  ["times out", "passes", true],
  ["fails", "times out", true],
  ["times out", "times out", false],
  ["fails", "fails", false],
  ["fails", "finds no test", false],
  ["fails", "does not load", false],
  ["passes", "passes", false],
  ["does not load", "passes", false],
])("the mutant's run %s and the control %s: killed is %s", (mutant, control, isKilled) => {
  expect(confirmKill(runs[mutant], runs[control]).isKilled).toBe(isKilled);
});
