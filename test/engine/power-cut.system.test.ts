/** Runs test/campaigns/power-cut.mjs on a real file system, if the machine supports it. */
import { spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { sized } from "../support/test-size.ts";

const script = fileURLToPath(new URL("../campaigns/power-cut.mjs", import.meta.url));
const seconds = 35;
const cycles = String(sized({ short: 5, long: 100 }));

test("no synced write is lost when the power is cut", async (context) => {
  const { code, output } = await run([script, "--cycles", cycles, "--seconds", String(seconds)]);
  const skipped = /^power-cut: skipped: (.*)$/m.exec(output);
  if (skipped !== null) context.skip(`power cuts are unsupported here: ${skipped[1]}`);
  expect(output).toMatch(/^power-cut: [1-9]\d* cycles/m);
  expect(code, output).toBe(0);
});

function run(args: readonly string[]): Promise<{ code: number | null; output: string }> {
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "pipe"] });
    let output = "";
    const add = (chunk: Buffer): void => {
      output += chunk.toString();
    };
    child.stdout.on("data", add);
    child.stderr.on("data", add);
    child.on("error", reject);
    child.on("close", (code) => resolve({ code, output }));
  });
}
