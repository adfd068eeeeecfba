/**
 * Runs the pages that use `kvctl dev`. A `text` block is typed into it, and an `sh` block runs in a
 * shell. A command prints exactly its `# => ` lines, in which "…" stands for any text.
 */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { startDev } from "../cli/dev-process.ts";
import { kvctlPath, scratch } from "../cli/run-kvctl.ts";
import { spawnSync } from "../support/blocking-spawn.mjs";
import { root } from "../support/root.ts";
import { timeouts } from "../support/timeouts.mjs";

interface Step {
  readonly isTyped: boolean;
  readonly command: string;
  readonly output: string[];
}

function stepsOf(page: string): Step[] {
  const steps: Step[] = [];
  for (const [, language, block] of page.matchAll(/^```(sh|text)\n(.*?)^```/gms)) {
    for (const line of block!.match(/.+/g)!) {
      const [command, output] = line.split(/\s*# => /);
      if (command) steps.push({ isTyped: language === "text", command, output: [] });
      if (output !== undefined) steps.at(-1)!.output.push(output);
    }
  }
  return steps;
}

/** Returns the trimmed lines of stdout and stderr. */
function runInShell(command: string): Promise<string[]> {
  const script = `kvctl() { "$NODE" "$KVCTL" "$@"; }; curl() { command curl -sS "$@"; }; { ${command}\n} 2>&1`;
  const env = { ...process.env, NODE: process.execPath, KVCTL: kvctlPath, no_proxy: "127.0.0.1" };
  return new Promise((resolve, reject) => {
    execFile("sh", ["-c", script], { env, timeout: timeouts.waitMs }, (error, stdout) => {
      // A failed command must print the error that the page shows.
      if (error && stdout === "") reject(error);
      else resolve((stdout.match(/.+/g) ?? []).map((line) => line.trim()));
    });
  });
}

function toMatcher(line: string) {
  const parts = line.trim().split("…").map(RegExp.escape);
  return expect.stringMatching(new RegExp(`^${parts.join(".*")}$`));
}

const hasCurl = process.env["CI"] || spawnSync("curl", ["--version"]).status === 0;

test.runIf(hasCurl).each(["replication.md", "failures.md"])(
  "the commands of %s print their documented output",
  async (name) => {
    const [first, ...steps] = stepsOf(readFileSync(join(root, "docs", name), "utf8"));
    expect(first?.command).toMatch(/^kvctl dev\b/);
    const dev = startDev(scratch(), "--port", "0", ...first!.command.split(" ").slice(2));
    const { endpoints } = await dev.nextResult();
    const withPorts = (text: string) =>
      text.replace(/127\.0\.0\.1:740(\d)/g, (_, index) => endpoints[index]);
    for (const { isTyped, command, output } of steps) {
      if (isTyped) {
        await dev.type(command);
        continue;
      }
      const run = () => runInShell(withPorts(command));
      const expected = output.map(withPorts).map(toMatcher);
      // A write returns at its quorum, which can be before its last hint is stored.
      if (command.endsWith(" hints"))
        await expect.poll(run, { message: command }).toEqual(expected);
      else expect(await run(), command).toEqual(expected);
    }
  },
);
