/** Takes and releases the directory lock while another program holds the lock files. */
import fs from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { lockDirectory } from "../../../native-free-engine/env/node-lock.ts";
import { systemError } from "../../support/memory-disk/faults.ts";

const calls = ["openSync", "writeFileSync", "renameSync", "rmSync", "unlinkSync"] as const;

test.each(calls)("the lock waits while %s finds its files busy", async (call) => {
  const directory = fs.mkdtempSync(join(tmpdir(), "everwrite-"));
  fs.writeFileSync(join(directory, "LOCK"), "stale");
  const original = fs[call] as (...args: unknown[]) => never;
  let failuresLeft = 2;
  const spy = vi.spyOn(fs, call).mockImplementation((...args: unknown[]) => {
    const name = basename(String(args[0]));
    if (/^LOCK(-.*tmp)?$/.test(name) && failuresLeft-- > 0) throw systemError("EBUSY", call, name);
    return original(...args);
  });
  onTestFinished(() => {
    spy.mockRestore();
    fs.rmSync(directory, { recursive: true });
  });
  const lock = await lockDirectory(directory);
  failuresLeft = 2;
  await lock.release();
  expect(fs.readdirSync(directory)).toEqual([]);
});
