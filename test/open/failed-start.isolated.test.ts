/** Tests the failures that the store reports while `open` is still starting the node. */
import fs from "node:fs";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { Node } from "../../src/core/node.ts";
import { open } from "../../src/index.ts";
import { Store } from "../../src/store/store.ts";
import { scratch } from "../cli/run-kvctl.ts";

const node = { partitions: 4 };
const openStore = Store.open;

afterEach(() => vi.restoreAllMocks());

test("a WAL write that fails as the store opens gives LOG_FAILED, and the next open succeeds", async () => {
  const path = join(scratch(), "data");
  const error = Object.assign(new Error("i/o error"), { code: "EIO" });
  vi.spyOn(Store, "open").mockImplementation((options) => {
    vi.spyOn(fs, "writeSync").mockImplementation(() => {
      throw error;
    });
    vi.spyOn(fs, "write").mockImplementation((...args: unknown[]) => {
      (args.at(-1) as (error: Error) => void)(error);
    });
    return openStore(options);
  });
  await expect(open(path, { node })).rejects.toMatchObject({ code: "LOG_FAILED" });

  vi.restoreAllMocks();
  await using db = await open(path, { node });
  expect(await db.increment("k")).toBe(1);
});

test("damage that the store finds as it opens reaches the core", async () => {
  const step = vi.spyOn(Node.prototype, "step");
  vi.spyOn(Store, "open").mockImplementation(async (options) => {
    const store = await openStore(options);
    options.onDamage?.(2, new Error("a malformed record"));
    return store;
  });
  await using _db = await open(join(scratch(), "data"), { node });
  expect(step).toHaveBeenCalledWith(expect.objectContaining({ kind: "damage", partition: 2 }));
});
