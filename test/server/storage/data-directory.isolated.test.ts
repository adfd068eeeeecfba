/** Tests which error code a node reports when its storage engine fails to open. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { type EngineCode, EngineError } from "../../../native-free-engine/errors.ts";
import { checkConfig } from "../../../src/server/config/config.ts";
import { openNodeEngine } from "../../../src/server/storage/data-directory.ts";

const failing = vi.hoisted(() => ({ code: "IO" as EngineCode }));

vi.mock("../../../native-free-engine/open-local.ts", async (original) => ({
  ...(await original<object>()),
  openLocalEngine: () => Promise.reject(new EngineError(failing.code, "injected failure")),
}));

test.each([
  ["LOG_FAILED", "LOG_FAILED"],
  ["DISK_FULL", "DISK_FULL"],
  ["IO", "IO"],
  ["WORKER", "IO"],
  ["CORRUPTION", "CORRUPTION"],
  ["LOCKED", "DATA_DIR_LOCKED"],
] as const)("engine open error %s is reported as %s", async (code, expected) => {
  const data = mkdtempSync(join(tmpdir(), "everwrite-node-store-"));
  failing.code = code;
  const settings = await checkConfig({ data });
  await expect(openNodeEngine(settings)).rejects.toMatchObject({ code: expected });
  rmSync(data, { recursive: true });
});
