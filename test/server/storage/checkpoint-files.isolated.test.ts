/** Tests checkpoint copies against mocks of Windows' fsync rules and of a second file system. */
import fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";

test("checkpoints are copied asynchronously, and Windows syncs only writable files", async () => {
  const base = fs.mkdtempSync(join(tmpdir(), "everwrite-copy-"));
  onTestFinished(() => {
    vi.restoreAllMocks();
    vi.resetModules();
    fs.rmSync(base, { recursive: true });
  });
  let syncs = 0;
  for (const call of ["fsync", "fdatasync"] as const) {
    vi.spyOn(fs, call).mockImplementation((descriptor, done) => {
      syncs += 1;
      // Like a sync on Windows, truncation fails on a read-only descriptor or a directory.
      fs.ftruncate(descriptor, fs.fstatSync(descriptor).size, (error) =>
        done(error && new Error("EPERM")),
      );
    });
  }
  vi.spyOn(fs, "linkSync").mockImplementation(() => {
    throw Object.assign(new Error("cross-device link"), { code: "EXDEV" });
  });
  const blockingCopy = vi.spyOn(fs, "copyFileSync");
  vi.resetModules();
  const platform = vi.spyOn(process, "platform", "get").mockReturnValue("win32");
  const { nodeDisk } = await import("../../../native-free-engine/env/node-disk.ts");
  platform.mockRestore();
  const files = await import("../../../src/server/storage/checkpoint-files.ts");

  fs.writeFileSync(join(base, "table"), "content");
  await files.makeCheckpointDirectory(join(base, "partial"));
  await nodeDisk().link(join(base, "table"), join(base, "partial", "copy"));
  await files.renameDurably(join(base, "partial"), join(base, "checkpoint"));
  await files.copyFiles(join(base, "checkpoint"), base);
  expect(fs.readFileSync(join(base, "copy"), "utf8")).toBe("content");
  expect(syncs).toBe(2);
  expect(blockingCopy).not.toHaveBeenCalled();
});
