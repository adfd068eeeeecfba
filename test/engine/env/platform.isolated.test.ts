/** Tests the growth of a node's default cache against each system's memory statistics. */
import os from "node:os";
import { afterEach, expect, test, vi } from "vitest";
import { cacheBudget } from "../../../src/server/resource-limits.ts";

afterEach(() => vi.restoreAllMocks());

test.each([
  ["darwin", "1.46.0", 0.01, true],
  ["darwin", "1.52.0", 0.5, true],
  ["darwin", "1.52.0", 0.1, false],
  ["linux", "1.46.0", 0.01, false],
] as const)(
  "with few free pages on %s, libuv %s and %f of memory available, the cache may grow: %s",
  (platform, uv, available, mayGrow) => {
    const versions = { ...process.versions, uv };
    vi.spyOn(process, "platform", "get").mockReturnValue(platform);
    vi.spyOn(process, "versions", "get").mockReturnValue(versions);
    vi.spyOn(os, "freemem").mockReturnValue(0.01 * os.totalmem());
    vi.spyOn(process, "availableMemory").mockReturnValue(available * os.totalmem());
    expect(cacheBudget(undefined).policy.mayGrow?.(200 << 20)).toBe(mayGrow);
  },
);
