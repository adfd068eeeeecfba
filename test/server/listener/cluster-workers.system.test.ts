import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { scratch } from "../../cli/run-kvctl.ts";

test("workers of node:cluster share neither the main port nor the Redis port", async () => {
  const script = fileURLToPath(new URL("cluster-workers.mjs", import.meta.url));
  const { stdout } = await promisify(execFile)(process.execPath, [script, scratch()]);
  expect(stdout).toBe("first: started\nmain: ADDRESS_UNAVAILABLE\nredis: ADDRESS_UNAVAILABLE\n");
});
