import { expect, test } from "vitest";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { CrashPointRecorder, crashStatesAt } from "./crash-states.ts";

test.each([0, 25])("a torn write skips a checkpoint's %i-byte file of the same name", (bytes) => {
  const points = new CrashPointRecorder({ from: 1, to: 1e9 }, () => undefined);
  const disk = new MemoryDisk({ journal: true, watch: points.watch });
  for (const directory of ["/checkpoint", "/db"]) disk.makeDirectorySync(directory);
  disk.replace("/checkpoint/CURRENT.tmp", new Uint8Array(bytes));
  const file = disk.openSync("/db/CURRENT.tmp", "create");
  points.attach(disk);
  file.writeSync(new Uint8Array(25).fill(1), 0, 25, 0);
  points.end();
  const states = [...crashStatesAt(points.all[0]!, { coins: 0, seed: 1 })];
  const torn = states.find(({ description }) => description.endsWith("the write is torn"));
  expect(torn?.disk.bytesOf("/db/CURRENT.tmp")).toEqual(new Uint8Array(12).fill(1));
});
