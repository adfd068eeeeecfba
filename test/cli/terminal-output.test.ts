/** Tests that stored text reaches a terminal escaped, and a pipe unchanged. */
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { runProgram } from "../../bin/program.ts";
import { LogSink } from "../../src/server/logging/log-sink.ts";
import { newDatabase, scratch } from "./run-kvctl.ts";

const stored = "a\u001b]0;title\u0007\u009b\u202e\u2028\r\u007fz";
const controls = /(?![\t\n])[\p{Cc}\p{Cf}\p{Zl}]/u;

/** Returns what kvctl writes to a terminal that shows both stdout and stderr. */
async function onTerminal(...args: string[]): Promise<string> {
  const terminal = Object.assign(new PassThrough(), { isTTY: true });
  const shown = text(terminal);
  await runProgram(args, { stdout: terminal, stderr: terminal });
  terminal.end();
  return shown;
}

test("keys and values are escaped on a terminal, and JSON keeps its value", async () => {
  const { path, run } = newDatabase();
  await run("put", stored, stored);
  expect((await run("get", stored)).stdout).toBe(stored);
  expect(await onTerminal("--db", path, "get", stored)).toBe(
    "a\\u001b]0;title\\u0007\\u009b\\u202e\\u2028\\u000d\\u007fz\n",
  );
  for (const command of [["get", stored], ["scan"], ["export"]]) {
    const shown = await onTerminal("--db", path, ...command, "--json");
    expect(shown).not.toMatch(controls);
    expect(JSON.parse(shown.split("\n")[0]!)).toEqual({ key: stored, value: stored });
    expect((await run(...command, "--json")).stdout).toContain("\u009b\u202e");
  }
});

test("a terminal receives line feeds and emoji unchanged, and invalid UTF-8 escaped", async () => {
  const { path, run } = newDatabase();
  await run("put", "text", "👩\u200d💻\n\tC:\\x");
  await run("put", "--hex", "62", "9b41ff");
  expect(await onTerminal("--db", path, "get", "text")).toBe("👩\u200d💻\n\tC:\\x\n");
  expect(await onTerminal("--db", path, "get", "b")).toBe("\\x9bA\\xff\n");
});

test.each([[[]], [["--json"]]])("names in errors are escaped on a terminal: %j", async (flags) => {
  const shown = await onTerminal("backup", "verify", join(scratch(), stored), ...flags);
  expect(shown).toContain("\\u202e");
  expect(shown).not.toMatch(controls);
});

test.each([
  [true, '"\\u202e"\n'],
  [false, '"\u202e"\n'],
])("a node's log is escaped only on a terminal: %s", (isTerminal, expected) => {
  const lines: string[] = [];
  const write = (bytes: Uint8Array): number => {
    lines.push(String(bytes));
    return bytes.length;
  };
  new LogSink(write, isTerminal).write('"\u202e"\n');
  expect(lines).toEqual([expected]);
});
