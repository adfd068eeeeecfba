/**
 * Runs the tests of a database in memory again, with the executor hidden from the client. Each call then takes the
 * client backend, as it does in a second process.
 */
import { describe, expect, test, vi } from "vitest";
import { scopeKey } from "../../src/client/key-scope.ts";
import { open } from "../../src/index.ts";
import { contract } from "../runtimes/app/open-contract.mjs";

vi.mock(import("../../src/open/memory.ts"), async (original) => {
  const { openInMemory } = await original();
  return {
    openInMemory: async (settings) => ({ ...(await openInMemory(settings)), localNode: undefined }),
  };
});

test("the client has no executor", async () => {
  await using db = await open(":memory:");
  expect(db[scopeKey].deps.executor).toBeUndefined();
});

test.each(Object.entries(contract))("%s", async (_, check) => {
  await using db = await open(":memory:");
  await check(db);
});

describe.each([
  "./keyspaces.test.ts",
  "./listing-mistakes.test.ts",
  "./undecodable-entries.test.ts",
  "./value-content.test.ts",
  "../client/transactions/mistakes.test.ts",
])("%s", async (path) => {
  await import(/* @vite-ignore */ path);
});
