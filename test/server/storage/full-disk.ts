/** Simulates a full disk for the nodes of this process. */
import fs from "node:fs";
import { vi } from "vitest";

/** Makes writes to files fail with ENOSPC. Returns a function that undoes it. */
export function fillDisk(): () => void {
  const { writeSync } = fs;
  const spy = vi.spyOn(fs, "writeSync").mockImplementation((descriptor, ...rest) => {
    if (descriptor <= 2) return writeSync(descriptor, ...rest);
    throw Object.assign(new Error("ENOSPC: no space left on device"), { code: "ENOSPC" });
  });
  return () => spy.mockRestore();
}
