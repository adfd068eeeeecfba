/**
 * The timeouts of tests and of the steps of a test run. They only catch hangs. TEST_TIMEOUT_FACTOR
 * multiplies all of them, for a slow or busy machine. This module does not need Vitest.
 */

/** Tests take longer at full size. */
const sizeFactor = process.env.TEST_LONG === "1" ? 20 : 1;
const machineFactor = parseFactor(process.env.TEST_TIMEOUT_FACTOR || "1");
/** A timer with a longer delay fires at once. */
const delayMsMax = 2 ** 31 - 1;

function parseFactor(text) {
  if (Number(text) > 0) return Number(text);
  throw new Error(`TEST_TIMEOUT_FACTOR is "${text}"; set it to a number above 0, such as 3`);
}

export function scaled(ms) {
  return Math.min(Math.ceil(ms * sizeFactor * machineFactor), delayMsMax);
}

/**
 * The timeouts of each tier. `testMs` limits a test or a hook. `waitMs` limits one wait within it,
 * and is shorter so that the error names the condition.
 */
export const tierTimeouts = {
  default: { testMs: scaled(30_000), waitMs: scaled(25_000) },
  system: { testMs: scaled(120_000), waitMs: scaled(110_000) },
  // Mutants run at full size, but without its factor: a timeout is how some of them are killed.
  mutants: { testMs: scaled(60_000 / sizeFactor), waitMs: scaled(25_000 / sizeFactor) },
};

/** The timeouts of this process. Campaigns have no tier, and use those of system tests. */
export const timeouts = tierTimeouts[process.env.TEST_TIER ?? "system"];
