/** Regression tests for bugs that fuzzing found. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { lineParser } from "../../bin/data/entry-lines.ts";
import { checkConfig } from "../../src/server/config/config.ts";
import { parseStrictJson } from "../../src/server/config/strict-json.ts";
import { readConfigFile } from "../../src/server/files.ts";
import { decodeIdentity } from "../../src/server/membership/identity.ts";
import { sessionOf } from "./context-decoders.ts";
import { IsolatedNode } from "./isolated-node.ts";

/** JSON.parse accepts this depth, but JSON.stringify overflows the stack. */
const deeplyNested = "[".repeat(30_000) + "]".repeat(30_000);
const cycle: unknown[] = [];
cycle.push(cycle);
const limits = { keyBytesMax: 1024, valueBytesMax: 1 << 20 };

test.each(["key", "keyBase64", "valueBase64"])("import rejects a deeply nested %s", (name) => {
  const parse = lineParser({ format: "ndjson", encoding: "text" }, limits);
  const found = parse(`{"${name}":${deeplyNested}}`);
  expect(found).toEqual({ problem: `"${name}" must be a string, got "${"[".repeat(64)}…"` });
});

test.each([
  ["deep", JSON.parse(deeplyNested), `${"[".repeat(64)}…`],
  ["a BigInt", 1n, "a value of type bigint"],
  ["a cycle", cycle, "a value of type object"],
])("config validation reports every error when a setting is %s", async (_what, weight, shown) => {
  const checked = checkConfig({ data: "n1", weight, n: 9 });
  await expect(checked).rejects.toMatchObject({ code: "CONFIG_INVALID" });
  await expect(checked).rejects.toThrow(`at most 100, got ${shown}\n  n must be`);
});

test("deeply nested config file is rejected without a stack overflow", () => {
  expect(() => parseStrictJson(`{"tuning":${deeplyNested}}`)).toThrow(/nested/);
});

test("config file over 4 MiB is rejected", () => {
  const base = mkdtempSync(join(tmpdir(), "everwrite-found-"));
  try {
    const path = join(base, "node.json");
    writeFileSync(path, `{"data":"n1"}${" ".repeat(5 << 20)}`, { mode: 0o600 });
    expect(() => readConfigFile(path)).toThrow(/over the limit of 4194304/);
  } finally {
    rmSync(base, { recursive: true });
  }
});

test.each(["null", "7", '"x"', "[]"])("identity record %s is reported as corrupt", (text) => {
  const bytes = new TextEncoder().encode(text);
  expect(() => decodeIdentity(bytes, "n1")).toThrow(
    expect.objectContaining({ code: "CORRUPTION" }),
  );
});

test("session token with an array as key is rejected", () => {
  const token = Buffer.from(`[[${deeplyNested},[]]]`).toString("base64url");
  expect(() => sessionOf(token)).toThrow(expect.objectContaining({ code: "CONTEXT_INVALID" }));
});

test.each([
  "null",
  "7",
  "[]",
  '{"ask":"versions"}',
  '{"ask":"versions","bucket":"","key":"6"}',

  '{"ask":"checkpoint","name":"../../etc","node":0}',
  `{"ask":"versions","bucket":${deeplyNested}}`,
])("malformed survey %.40s gets an error reply", (question) => {
  const node = new IsolatedNode();
  node.deliver({
    kind: "message",
    now: 1000,
    from: 2,
    message: { kind: "survey", request: 9, question },
  });
  const failure = JSON.stringify({ failure: "unknown question" });
  expect(node.sent).toContainEqual([2, { kind: "survey-reply", request: 9, answer: failure }]);
});

test.each(["null", '{"epoch":5}', '{"hints":7}', deeplyNested])(
  "malformed survey reply %.40s is ignored",
  (answer) => {
    const node = new IsolatedNode();
    for (const from of [2, 3, 4]) {
      const message = { kind: "ping", sequence: 1 } as const;
      node.deliver({ kind: "message", now: 1000, from, message });
    }
    const command = { kind: "admin", name: "hints", arguments: "", deadlineMs: 1000 } as const;
    node.deliver({ kind: "request", now: 1000, id: 7, command, by: "root" });
    for (const from of [2, 3, 4]) {
      const message = { kind: "survey-reply", request: 1, answer } as const;
      node.deliver({ kind: "message", now: 1001, from, message });
    }
    expect(node.replies).toEqual([{ kind: "answer", json: '{"hints":[]}' }]);
  },
);

test.each(["leave", "remove", "weight"])("%s rejects a deeply nested node argument", (kind) => {
  const node = new IsolatedNode();
  const text = `{"kind":"${kind}","node":${deeplyNested}}`;
  for (const name of ["plan", "leave", "remove", "weight", "change"]) {
    const command = { kind: "admin", name, arguments: text, deadlineMs: 1000 } as const;
    node.deliver({ kind: "request", now: 1000, id: 7, command, by: "root" });
  }
  expect(node.replies.length).toBeGreaterThan(0);
  for (const reply of node.replies) expect(reply).toMatchObject({ kind: "failed" });
});
