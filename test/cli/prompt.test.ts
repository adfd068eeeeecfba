/** Tests key presses at the confirmation prompt. */
import { PassThrough } from "node:stream";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { promptYesNo } from "../../bin/cluster/membership.ts";

test.each([
  ["y", "y\r", "yes"],
  ["Yes", "Yes\r", "yes"],
  ["n", "n\r", "no"],
  ["Enter alone", "\r", "no"],
  ["Ctrl-D", "\u0004", "no"],
  ["Ctrl-C", "\u0003", "interrupted"],
])("%s", async (_, keys, answer) => {
  const input = new PassThrough();
  // isTTY makes readline handle individual key presses.
  const output = Object.assign(new PassThrough(), { isTTY: true });
  const pendingAnswer = promptYesNo("do this?", { input, output });
  input.write(keys);
  expect(await pendingAnswer).toBe(answer);
  const shown = await text(output.end());
  expect(shown).toContain("do this? [y/N] ");
  expect(shown).toMatch(/\n$/);
});
