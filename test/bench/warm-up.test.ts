import { expect, onTestFinished, test, vi } from "vitest";
import { warmUpUntilSteady } from "../../bench/runner/warm-up.ts";

/** Returns the number of passes, and the footnote. */
async function warmUp(rateAt: (pass: number) => number, secondsMax = Number.POSITIVE_INFINITY) {
  let [passes, footnote] = [0, ""];
  const run = { note() {}, footnote: (line) => (footnote = line) };
  await warmUpUntilSteady("store", async () => rateAt(++passes), secondsMax, run);
  return { passes, footnote };
}

test("a constant rate ends the warm-up after four passes", async () => {
  expect(await warmUp(() => 100)).toEqual({
    passes: 4,
    footnote: expect.stringContaining("store: the rate was steady"),
  });
});

test("the warm-up outlasts a rate that rises by only 3 % in each pass", async () => {
  const { passes } = await warmUp((pass) => 1.03 ** Math.min(pass, 30));
  expect(passes).toBeGreaterThan(30);
});

test("one slow pass does not end the warm-up of a rising rate", async () => {
  const { passes } = await warmUp((pass) => (pass === 12 ? 900 : 100 * Math.min(pass, 20)));
  expect(passes).toBeGreaterThan(20);
});

test("the footnote says if the time limit ended the warm-up", async () => {
  expect((await warmUp((pass) => pass, 0)).footnote).toContain("was not yet steady");
});

test("Cassandra's warm-up takes the full time, even at a constant rate", async () => {
  let [passes, now] = [0, 0];
  const clock = vi.spyOn(performance, "now").mockImplementation(() => now);
  onTestFinished(() => clock.mockRestore());
  const pass = async () => {
    passes += 1;
    now += 1000;
    return 100;
  };
  await warmUpUntilSteady("cassandra", pass, 20, { note() {}, footnote() {} });
  expect(passes).toBe(20);
});
