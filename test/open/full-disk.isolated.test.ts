import fs from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { readHolderRecord } from "../../src/directory-holder.ts";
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
