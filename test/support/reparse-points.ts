/** Imitates a OneDrive folder on Windows. Use it only in a test file with its own process. */
import fs from "node:fs";
import { onTestFinished, vi } from "vitest";

/** Until the test ends, listings report every entry as a link. `lstat` reports its real type. */
export function listEntriesAsLinks(): void {
  const mocks = [
    vi.spyOn(fs.Dirent.prototype, "isFile").mockReturnValue(false),
    vi.spyOn(fs.Dirent.prototype, "isDirectory").mockReturnValue(false),
    vi.spyOn(fs.Dirent.prototype, "isSymbolicLink").mockReturnValue(true),
  ];
  onTestFinished(() => {
    for (const mock of mocks) mock.mockRestore();
  });
}
