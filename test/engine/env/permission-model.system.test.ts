/** Checks what docs/runtimes.md says about Node's permission model. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { openEngine } from "../../../native-free-engine/index.ts";
import { execFileSync } from "../../support/blocking-spawn.mjs";
import { root } from "../../support/root.ts";

const program = `
  import { fdatasyncSync, openSync } from "node:fs";
  import { openEngine } from "everwrite/engine";
  const directory = process.argv[1];
  const errorOf = (call) => call().then(() => "none", (error) => error.message);
  const sync = await errorOf(async () => fdatasyncSync(openSync(directory + "/CURRENT", "r+")));
  const open = await errorOf(async () => (await openEngine(directory, { workers: false })).close());
  const db = await openEngine(directory, { readOnly: true, valueEncoding: "utf8" });
  console.log(JSON.stringify({ sync, open, value: await db.get("key") }));
  await db.close();`;

test("where the permission model disables fsync, a database opens only for reading", async () => {
  const directory = mkdtempSync(join(tmpdir(), "everwrite-permission-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const db = await openEngine(directory, { workers: false });
  await db.put("key", "value");
  await db.close();
  const isStable = process.allowedNodeEnvironmentFlags.has("--permission");
  const args = [isStable ? "--permission" : "--experimental-permission", "--no-warnings"];
  args.push("--allow-fs-read=*", "--allow-fs-write=*", "--input-type=module", "-e", program);
  const output = execFileSync(process.execPath, [...args, directory], { cwd: root });
  const { sync, open, value } = JSON.parse(String(output));
  expect(open).toMatch(sync === "none" ? "none" : /sync API is disabled/);
  expect(value).toBe("value");
});
