import fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { open } from "../../src/index.ts";

test("open keeps the application's files, whatever their names", async () => {
  const path = fs.mkdtempSync(join(tmpdir(), "everwrite-"));
  onTestFinished(() => fs.rmSync(path, { recursive: true }));
  const names: string[] = [];
  for (const added of [["20240101.log", "METADATA", "SUMMARY"], ["20240102.log", "LOCK"], []]) {
    for (const name of added) fs.writeFileSync(join(path, name), "mine");
    names.push(...added);
    const db = await open(path);
    await db.increment("opens");
    await db.close();
    for (const name of names) expect(fs.readFileSync(join(path, name), "utf8"), name).toBe("mine");
  }
  const db = await open(path);
  onTestFinished(() => db.close());
  expect(await db.increment("opens")).toBe(4);
  expect(fs.readdirSync(path)).toContain("METADATA.1");
});
