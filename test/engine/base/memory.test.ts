/** Tests how default buffer sizes follow the memory limit. */
import { expect, test } from "vitest";
import { bufferScale } from "../../../native-free-engine/base/memory.ts";
import { resolveEngineSettings } from "../../../native-free-engine/options.ts";

test.each([
  [64, 2],
  [256, 4],
  [768, 8],
  [1024, 16],
  [65_536, 16],
])("with %i MiB of memory, the default memtable has %i MiB", (memoryMiB, memtableMiB) => {
  const memoryBytes = memoryMiB * 2 ** 20;
  const machine = { memoryBytes, bufferScale: bufferScale(memoryBytes) };
  expect(resolveEngineSettings({}, machine).memtableBytes).toBe(memtableMiB << 20);
  expect(resolveEngineSettings({ memtableBytes: 4096 }, machine).memtableBytes).toBe(4096);
});
