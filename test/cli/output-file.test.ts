/** Tests --out, which writes a command's data to a file without passing it through a shell. */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { beforeEach, expect, test } from "vitest";
import { newDatabase, scratch } from "./run-kvctl.ts";

let db: ReturnType<typeof newDatabase>;
let directory: string;
let file: string;

beforeEach(async () => {
  db = newDatabase();
  directory = scratch();
  file = join(directory, "data");
  writeFileSync(file, "old");
  await db.run("put", "Zoë", "ü".repeat(100_000));
  await db.run("put", "--hex", "62", "00ff0d0a1a1b");
});

test.each([
  "export",
  "export --format csv --prefix Z",
  "get b",
  "get Zoë --json",
  "scan",
  "scan --count --json",
  "dump CURRENT",
])("%s --out replaces the file with the bytes of stdout", async (line) => {
  const { bytes } = await db.run(...line.split(" "));
  expect(await db.run(...line.split(" "), "--out", file)).toMatchObject({ code: 0, stdout: "" });
  expect(readFileSync(file)).toEqual(bytes);
  expect(readdirSync(directory)).toEqual(["data"]);
});

test("a failed command keeps the old file", async () => {
  expect((await db.run("get", "missing", "--out", file)).code).toBe(3);
  expect(readFileSync(file, "utf8")).toBe("old");
  expect(readdirSync(directory)).toEqual(["data"]);
});

test("an unusable path is refused, and a dash means stdout", async () => {
  for (const path of [directory, join(directory, "missing", "data")])
    expect((await db.run("scan", "--out", path)).stderr).toContain(`cannot write ${path}: `);
  expect((await db.run("scan", "--out", "")).code).toBe(2);
  expect((await db.run("scan", "--count", "--out", "-")).stdout).toBe("2\n");
});

test("/dev/stdout means stdout", async () => {
  expect((await db.run("scan", "--count", "--out", "/dev/stdout")).stdout).toBe("2\n");
});

test("a file of a database is not replaced", async () => {
  const wal = join(directory, "000012.log");
  expect((await db.run("scan", "--count", "--out", wal)).code).toBe(0);
  writeFileSync(join(directory, "CURRENT"), "");
  expect((await db.run("scan", "--out", wal)).stderr).toContain("names a file of a database");
  expect(readFileSync(wal, "utf8")).toBe("2\n");
  expect((await db.run("scan", "--out", file)).code).toBe(0);
});
