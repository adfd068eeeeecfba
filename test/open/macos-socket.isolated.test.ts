import fs from "node:fs";
import { isAbsolute, join } from "node:path";
import { expect, test, vi } from "vitest";
import { readHolderRecord } from "../../src/files/directory-holder.ts";
import { open } from "../../src/index.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { skipOnWindows } from "../support/skips.ts";

vi.mock("../../native-free-engine/env/platform.ts", async (original) => ({
  ...(await original<object>()),
  canWatchSockets: () => false,
}));

test(
  "where a socket ends file watchers, the holder's is outside the directory",
  skipOnWindows("a named pipe has no file"),
  async () => {
    const path = join(scratch(), "data");
    await using holder = await open(path, { node: { partitions: 4 } });
    const { socket } = readHolderRecord(path)!;
    await using opener = await open(path);
    expect([isAbsolute(socket), await opener.increment("n")]).toEqual([true, 1]);
    await holder.close();
    expect(fs.existsSync(socket)).toBe(false);
  },
);
