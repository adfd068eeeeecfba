/** The engine's public functions refuse the directory of `open` or of a node. */
import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { EverwriteLevel } from "../../native-free-engine/level.ts";
import { destroyEngine, open, openEngine, salvageEngine } from "../../src/index.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { needsUnixModes } from "../support/skips.ts";
import { levelErrorCode } from "./abstract-level/fixture.ts";

const refusal = { code: "DIRECTORY_INVALID", message: expect.stringContaining("belongs to open") };

async function fill(path: string): Promise<string> {
  await using db = await open(path);
  await db.set("ada", "admin");
  return path;
}

function filesIn(path: string): string[][] {
  return readdirSync(path, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ name, parentPath }) => [name, readFileSync(join(parentPath, name), "base64")]);
}

async function expectRefusals(path: string): Promise<void> {
  await expect(openEngine(path, { workers: false })).rejects.toMatchObject(refusal);
  await expect(openEngine(path, { readOnly: true })).rejects.toMatchObject(refusal);
  await expect(salvageEngine(path)).rejects.toMatchObject(refusal);
  await expect(destroyEngine(path)).rejects.toMatchObject(refusal);
  const opened = new EverwriteLevel(path).open();
  expect(await levelErrorCode(opened)).toBe("LEVEL_DATABASE_NOT_OPEN < LEVEL_IO_ERROR");
  expect(await levelErrorCode(EverwriteLevel.destroy(path))).toBe("LEVEL_IO_ERROR");
}

async function expectNoChange(path: string): Promise<void> {
  const before = filesIn(path);
  await expectRefusals(path);
  expect(filesIn(path)).toEqual(before);
}

test("a directory of open is refused, and no file changes", async () => {
  await expectNoChange(await fill(join(scratch(), "data")));
});

test("a directory with its database in a subdirectory is refused", needsUnixModes, async () => {
  const path = join(scratch(), "data");
  mkdirSync(path);
  chmodSync(path, 0o755);
  writeFileSync(join(path, "seed.json"), "{}");
  await fill(path);
  expect(readdirSync(path)).toContain("everwrite-node");
  await expectNoChange(path);
});

test("a damaged directory of open is refused", async () => {
  const path = await fill(join(scratch(), "data"));
  writeFileSync(join(path, "CURRENT"), "damaged");
  await expectNoChange(path);
});

test("a node's directory without a metadata copy is refused, and keeps its keys", async () => {
  const path = await fill(join(scratch(), "data"));
  rmSync(join(path, "METADATA"));
  await expectRefusals(path);
  await using db = await open(path);
  expect((await db.get("ada")).value).toBe("admin");
});

test("an application's file named METADATA does not make a directory a node's", async () => {
  const path = scratch();
  writeFileSync(join(path, "METADATA"), "notes");
  for (let i = 0; i < 2; i++) await (await openEngine(path, { workers: false })).close();
  await destroyEngine(path);
  expect(readdirSync(path)).toEqual(["METADATA"]);
});
