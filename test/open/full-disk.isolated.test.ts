import fs from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { readHolderRecord } from "../../src/files/directory-holder.ts";
import { open } from "../../src/index.ts";
// Compile the server before the test starts its clock.
import "../../src/server/server.ts";
import { scratch } from "../cli/run-kvctl.ts";

test("a holder that starts on a full disk shares its directory once there is space", async () => {
  const path = join(scratch(), "data");
  const { writeFileSync } = fs;
  const fullDisk = vi.spyOn(fs, "writeFileSync").mockImplementation((file, data, options) => {
    if (!String(file).endsWith("LOCK-holder")) return writeFileSync(file, data, options);
    // A full disk can still create the file.
    writeFileSync(file, "", options);
    throw Object.assign(new Error("no space left on device"), { code: "ENOSPC" });
  });
  onTestFinished(() => fullDisk.mockRestore());
  await using holder = await open<number>(path, { node: { partitions: 4 } });
  await holder.set("k", 1);
  expect(readHolderRecord(path)).toBeUndefined();

  fullDisk.mockRestore();
  await expect.poll(() => readHolderRecord(path)?.pid).toBe(process.pid);
  await using opener = await open<number>(path);
  expect(await opener.increment("k")).toBe(2);
});

test("DISK_FULL names the directory", async () => {
  const path = join(scratch(), "data");
  await using db = await open<string>(path, { node: { partitions: 4 } });
  await db.set("k", "small");
  const error = Object.assign(new Error("no space left on device"), { code: "ENOSPC" });
  const spies = [
    vi.spyOn(fs, "writeSync").mockImplementation(() => {
      throw error;
    }),
    vi.spyOn(fs, "write").mockImplementation((...args: unknown[]) => {
      (args.at(-1) as (error: Error) => void)(error);
    }),
  ];
  const failure = await db.set("k", "x".repeat(500_000)).catch((cause) => cause);
  for (const spy of spies) spy.mockRestore();
  expect(failure).toMatchObject({
    code: "DISK_FULL",
    message: expect.stringContaining(`the disk that holds ${path} is full`),
  });
});
