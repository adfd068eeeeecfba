/** Decides from test results whether a mutant was killed. */

/**
 * Decides from a Vitest result whether the mutant was killed. Considers only the test files in
 * `specifications`, because the result also includes files from earlier runs.
 */
export function toVerdict({ testModules, unhandledErrors }, specifications) {
  const ran = testModules.filter(({ moduleId }) =>
    specifications.some((one) => one.moduleId === moduleId),
  );
  const [loadError] = ran.flatMap((module) => module.errors());
  const tests = ran.flatMap((module) => [...module.children.allTests()]);
  const failed = tests.find((test) => test.result().state === "failed");
  const executed = tests.filter((test) => test.result().state !== "skipped").length;
  // If the test file fails to load, the patch itself is faulty, so the mutant does not count as
  // killed.
  if (loadError !== undefined || executed === 0) {
    const detail = loadError === undefined ? "no such test" : `load error: ${loadError.message}`;
    return {
      isKilled: false,
      isFinal: loadError !== undefined,
      title: "",
      detail: firstLine(detail),
    };
  }
  if (failed !== undefined) {
    const [error] = failed.result().errors ?? [];
    const detail = `${error?.name ?? ""}: ${error?.message ?? ""}`;
    return { isKilled: true, isFinal: false, title: failed.fullName, detail: firstLine(detail) };
  }
  const [unhandled] = unhandledErrors;
  const detail = unhandled === undefined ? "" : firstLine(String(unhandled.message ?? unhandled));
  return { isKilled: unhandled !== undefined, isFinal: false, title: "", detail };
}

/** Keeps a kill only if `control`, the same test without the patch, ran and passed. */
export function confirmKill(verdict, control) {
  const { isKilled, detail } = control;
  if (!isKilled && detail === "") return verdict;
  // A full sweep can outlast the timeout, while a mutant fails an assertion early.
  if (isTimeout(detail) && !isTimeout(verdict.detail)) return verdict;
  return { isKilled: false, detail: `fails without the patch: ${detail}` };
}

function isTimeout(detail) {
  return detail.startsWith("Error: Test timed out");
}

function firstLine(text) {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: matches ANSI colour codes.
  return (text.replace(/\u001b\[[0-9;]*m/g, "").split("\n")[0] ?? "").trim().slice(0, 160);
}
