/** Tests databases whose files a directory listing reports as links. */
import fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { nodeDisk } from "../../../native-free-engine/env/node-disk.ts";
import {
  destroyEngine,
  openEngine,
  salvageEngine,
  verifyEngine,
} from "../../../native-free-engine/index.ts";
import { listEntriesAsLinks } from "../../support/reparse-points.ts";
import { needsSymlinks } from "../../support/skips.ts";

const options = { workers: false };
let base: string;
let directory: string;
let targets: string;

beforeEach(() => {
  base = fs.mkdtempSync(join(tmpdir(), "everwrite-links-"));
  directory = join(base, "db");
  targets = join(base, "targets");
});
afterEach(() => fs.rmSync(base, { recursive: true, force: true }));

/** Writes 10 keys to a table and a blob file, and 10 more to the WAL. */
async function writeDatabase(ending: "crash" | "close"): Promise<void> {
  const source = join(base, "source");
  const engine = await openEngine(source, options);
  for (let index = 0; index < 20; index++) {
    await engine.put(`key/${index}`, "value".repeat(1_000), { sync: true });
    if (index === 9) await engine.flush();
  }
  if (ending === "close") await engine.close();
  fs.cpSync(source, directory, { recursive: true, filter: (path) => !path.includes("LOCK") });
  await engine.close();
}

function replaceFilesWithLinks(): void {
  fs.renameSync(directory, targets);
  fs.mkdirSync(directory);
  for (const name of fs.readdirSync(targets))
    fs.symlinkSync(join("..", "targets", name), join(directory, name));
}

async function countKeys(path: string, readOnly = false): Promise<number> {
  const engine = await openEngine(path, { ...options, readOnly });
  let count = 0;
  for await (const _ of engine.scan()) count += 1;
  await engine.close();
  return count;
}

describe.each([
  ["symbolic links", replaceFilesWithLinks, needsSymlinks],
  ["reparse points", listEntriesAsLinks, {}],
])("a database of %s", (_, makeLinks, needs) => {
  test.each(["crash", "close"] as const)("keeps every key after a %s", needs, async (ending) => {
    await writeDatabase(ending);
    makeLinks();
    for (const readOnly of [true, false, false])
      expect(await countKeys(directory, readOnly)).toBe(20);
  });

  test("is verified and salvaged with its WAL", needs, async () => {
    await writeDatabase("crash");
    makeLinks();
    expect(await verifyEngine(directory)).toMatchObject({ ok: true, logEntries: 10 });
    fs.unlinkSync(join(directory, "CURRENT"));
    await expect(countKeys(directory)).rejects.toMatchObject({ code: "CORRUPTION" });
    await salvageEngine(directory);
    expect(await countKeys(directory)).toBe(20);
  });

  test("has a checkpoint that survives its destruction", needs, async () => {
    await writeDatabase("close");
    makeLinks();
    const engine = await openEngine(directory, options);
    await engine.checkpoint(join(base, "checkpoint"));
    await engine.close();
    await destroyEngine(directory);
    expect(fs.existsSync(directory)).toBe(false);
    fs.rmSync(targets, { recursive: true, force: true });
    expect(await countKeys(join(base, "checkpoint"))).toBe(20);
  });
});

test(
  "a broken link to a WAL fails the open and verify until its target returns",
  needsSymlinks,
  async () => {
    await writeDatabase("crash");
    replaceFilesWithLinks();
    const logs = fs.readdirSync(targets).filter((name) => name.endsWith(".log"));
    for (const name of logs) fs.renameSync(join(targets, name), join(base, name));
    await expect(countKeys(directory)).rejects.toThrow(".log");
    expect(await verifyEngine(directory)).toMatchObject({ ok: false });
    for (const name of logs) fs.renameSync(join(base, name), join(targets, name));
    expect(await countKeys(directory)).toBe(20);
  },
);

test("a listing includes an unrelated link only if it resolves to a file", needsSymlinks, () => {
  fs.writeFileSync(join(base, "file"), "");
  const links = { "to-file": "file", "to-directory": ".", broken: "missing", loop: "loop" };
  for (const [name, target] of Object.entries(links)) fs.symlinkSync(target, join(base, name));
  expect(nodeDisk().listSync(base)).toEqual(["file", "to-file"]);
});
