import { expect, test } from "vitest";
import { newDatabase } from "./run-kvctl.ts";

test("a directory takes --ttl never and --limit Infinity", async () => {
  const { run } = newDatabase();
  await run("put", "a", "1", "--ttl", "never");
  await run("put", "b", "1", "--ttl", "1h");
  await run("increment", "b", "--ttl", "never");
  const { stdout } = await run("export", "--limit", "Infinity");
  expect(stdout).toBe('{"key":"a","value":"1"}\n{"key":"b","value":"2"}\n');
});
