/** Tests slips that confuse checkpoints with subcommands or with backup files. */
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { signature } from "../../bin/backup/format.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { kvctlInProcess } from "./run-kvctl.ts";

const nodes = new NodeFixture();
let base: string;

beforeEach(() => {
  base = mkdtempSync(join(tmpdir(), "everwrite-checkpoint-"));
});

afterEach(async () => {
  vi.restoreAllMocks();
  await nodes.close();
  rmSync(base, { recursive: true, force: true });
});

test("on a terminal, checkpoint list creates nothing unless the user agrees", async () => {
  const { address } = await nodes.start("a", { n: 1, checkpoints: base });
  for (const [keys, isCreated] of [
    ["\n", false],
    ["y\n", true],
  ] as const) {
    const stdin = Object.assign(new PassThrough(), { isTTY: true });
    stdin.write(keys);
    vi.spyOn(process, "stdin", "get").mockReturnValue(stdin as never);
    expect(await kvctlInProcess(["-e", address, "checkpoint", "list"])).toMatchObject({ code: 0 });
    expect(existsSync(join(base, "list"))).toBe(isCreated);
  }
});

test("restore names backup restore when it is given a backup file", async () => {
  const file = join(base, "monday.backup");
  writeFileSync(file, signature);
  for (const flags of [[], ["--data", join(base, "data")]]) {
    const { stderr } = await kvctlInProcess(["restore", file, ...flags]);
    expect(stderr).toContain("kvctl backup restore");
  }
});
