/** Tests that verification reports all corruption by file and offset, with no false positives. */
import { expect, test, vi } from "vitest";
import { describeFileOn } from "../../../native-free-engine/inspect.ts";
import { verifyDatabase } from "../../../native-free-engine/tools/verify.ts";
import { buildSample, filesOf, readWalRecords } from "../../support/corruption-samples.ts";
import { directory, openFrozen } from "../../support/frozen-env.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";

const closed = { name: "closed", closes: true, syncs: "never", logs: true } as const;
const killed = { name: "killed", closes: false, syncs: "often", logs: true } as const;

test("verification counts the files of an intact database without modifying them", async () => {
  for (const shape of [closed, killed]) {
    const { disk } = await buildSample(shape);
    const before = filesOf(disk);
    const files = (kind: string) => before.filter((file) => file.kind === kind).length;
    const report = await verifyDatabase(disk, directory);
    expect(report).toMatchObject({ ok: true, tables: files("table"), logs: files("log") });
    expect(report).toMatchObject({ problems: [], droppedBytes: 0 });
    expect(filesOf(disk)).toEqual(before);
  }
});

test("every corrupt block of every table is reported", async () => {
  const { disk } = await buildSample(closed);
  const locations: string[] = [];
  for (const { file, kind } of filesOf(disk)) {
    if (kind !== "table") continue;
    const described = await describeFileOn(disk, `${directory}/${file}`);
    if (described.kind !== "table") throw new Error(`${file} is a ${described.kind}`);
    for (const { offset } of described.blocks) {
      flip(disk, file, offset + 9);
      locations.push(`${file} at ${offset}`);
    }
  }
  const report = await verifyDatabase(disk, directory);
  expect(report.ok).toBe(false);
  expect(report.problems.map(({ file, offset }) => `${file} at ${offset}`).sort()).toEqual(
    locations.sort(),
  );
});

test("table corruption does not hide WAL corruption", async () => {
  const { disk } = await buildSample(killed);
  const [first] = readWalRecords(disk);
  const table = filesOf(disk).find(({ kind }) => kind === "table");
  if (first === undefined || table === undefined) throw new Error("sample lacks a WAL or table");
  flip(disk, first.file, first.start + 40);
  flip(disk, table.file, table.bytes.length - 3);
  const { problems } = await verifyDatabase(disk, directory);
  expect(problems.map(({ file }) => file)).toEqual([table.file, first.file]);
  expect(problems[1]).toMatchObject({ offset: first.start });
});

test("a missing table is reported", async () => {
  const { disk } = await buildSample(closed);
  const table = filesOf(disk).find(({ kind }) => kind === "table");
  disk.removeSync(`${directory}/${table?.file}`);
  const { problems } = await verifyDatabase(disk, directory);
  expect(problems).toMatchObject([{ file: table?.file, what: expect.stringContaining("missing") }]);
});

test("a torn WAL tail is reported as dropped bytes, not as corruption", async () => {
  const { disk } = await buildSample(killed);
  const last = readWalRecords(disk).at(-1);
  if (last === undefined) throw new Error("sample has no WAL records");
  const path = `${directory}/${last.file}`;
  disk.replace(path, disk.bytesOf(path).slice(0, last.next - 8));
  const report = await verifyDatabase(disk, directory);
  expect(report).toMatchObject({ ok: true, problems: [] });
  expect(report.droppedAt).toEqual({ file: last.file, offset: last.start });
  expect(report.droppedBytes).toBeGreaterThan(0);
});

test("a concurrent flush is not reported as corruption", async () => {
  const disk = new MemoryDisk();
  const writer = await openFrozen(disk);
  await writer.put("a", "1", { sync: true });
  const before = disk.clone();
  await writer.flush();
  await writer.put("b", "2", { sync: true });
  await writer.close();
  // Return a stale listing, as if the flush happened just after the directory was listed.
  vi.spyOn(disk, "listSync").mockImplementationOnce((path) => before.listSync(path));
  expect(await verifyDatabase(disk, directory)).toMatchObject({ ok: true, problems: [] });
});

test("verify and read-only open succeed while a writer repeatedly replaces the WAL", async () => {
  const disk = new MemoryDisk();
  const writer = await openFrozen(disk);
  const states: MemoryDisk[] = [];
  for (let i = 0; i < 15; i++) {
    await writer.put(`key-${i}`, "value", { sync: true });
    states.push(disk.clone());
    await writer.flush();
  }
  await writer.close();
  expect(await verifyDatabase(createRacingDisk(states), directory)).toMatchObject({
    ok: true,
    problems: [],
  });
  const reader = await openFrozen(createRacingDisk(states), { readOnly: true });
  expect(await reader.has("key-14")).toBe(true);
  await reader.close();
});

/**
 * Returns a disk that simulates a concurrent writer deleting WAL files. Just before a WAL is
 * opened, the disk switches to the next image in `states`, which no longer contains that WAL.
 */
function createRacingDisk(states: readonly MemoryDisk[]): MemoryDisk {
  let [current, ...later] = states;
  return new Proxy(current!, {
    get(_, name) {
      if (name === "openSync") {
        return (...args: Parameters<MemoryDisk["openSync"]>) => {
          if (args[0].endsWith(".log")) [current = current, ...later] = later;
          return current!.openSync(...args);
        };
      }
      const value = Reflect.get(current!, name, current);
      return typeof value === "function" ? value.bind(current) : value;
    },
  });
}

function flip(disk: MemoryDisk, file: string, at: number): void {
  const path = `${directory}/${file}`;
  const bytes = disk.bytesOf(path);
  bytes[at] = (bytes[at] ?? 0) ^ 0x10;
  disk.replace(path, bytes);
}
