/** Tests the real disk's lock and file copy while another program holds their files. */
import fs from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { nodeDisk } from "../../../native-free-engine/env/node-disk.ts";
import { lockDirectory } from "../../../native-free-engine/env/node-lock.ts";
import { systemError } from "../../support/memory-disk/faults.ts";

const calls = ["openSync", "writeFileSync", "renameSync", "rmSync", "unlinkSync"] as const;

test.each(calls)("the lock waits while %s finds its files busy", async (call) => {
  const directory = fs.mkdtempSync(join(tmpdir(), "everwrite-"));
  fs.writeFileSync(join(directory, "LOCK"), '{"pid":1');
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

test("a copy in place of a hard link waits for its new file", async () => {
  const directory = fs.mkdtempSync(join(tmpdir(), "everwrite-"));
  onTestFinished(() => {
    vi.restoreAllMocks();
    fs.rmSync(directory, { recursive: true });
  });
  const [from, to] = [join(directory, "from"), join(directory, "to")];
  fs.writeFileSync(from, "data");
  vi.spyOn(fs, "linkSync").mockImplementation(() => {
    throw systemError("EXDEV", "link", to);
  });
  vi.spyOn(fs.promises, "copyFile").mockRejectedValueOnce(systemError("EBUSY", "copyfile", to));
  await nodeDisk().link(from, to);
  expect(fs.readFileSync(to, "utf8")).toBe("data");
});
