/** Builds the released commit, so that tests can run it beside the current code. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const releasedCommit = "29279353b3f0fe89986fac443a7cc0c6d68049fd";
const repository = join(import.meta.dirname, "../..");

/**
 * Returns the path of a built checkout of the released commit, with its own dependencies and
 * without type declarations. The checkout is cached in the temporary directory: do not modify it.
 * Concurrent callers each build in a private directory, and the first rename wins.
 */
export function buildReleased() {
  const name = `everwrite-released-${releasedCommit.slice(0, 12)}-${process.getuid?.() ?? "user"}`;
  const checkout = join(tmpdir(), name);
  if (isBuilt(checkout)) return checkout;
  const archive = archiveRelease();
  const staging = mkdtempSync(`${checkout}-`);
  try {
    const options = { cwd: staging, stdio: "pipe" };
    execFileSync("tar", ["-xf", "-"], { ...options, input: archive });
    const flags = ["--include=dev", "--ignore-scripts", "--prefer-offline", "--no-audit"];
    execFileSync("npm", ["ci", ...flags], { ...options, shell: process.platform === "win32" });
    execFileSync(process.execPath, [".build.mjs"], options);
    publish(staging, checkout);
  } finally {
    rmSync(staging, { recursive: true, force: true });
  }
  return checkout;
}

function isBuilt(checkout) {
  return existsSync(join(checkout, "dist/bin/kvctl.js"));
}

function archiveRelease() {
  try {
    const options = { cwd: repository, stdio: "pipe", maxBuffer: 256 << 20 };
    return execFileSync("git", ["archive", "--format=tar", releasedCommit], options);
  } catch (cause) {
    throw new Error(
      `cannot read the released commit ${releasedCommit} from git; ` +
        "use a full clone, or run `git fetch --unshallow` in a shallow one",
      { cause },
    );
  }
}

function publish(staging, checkout) {
  try {
    renameSync(staging, checkout);
  } catch (cause) {
    if (isBuilt(checkout)) return;
    throw new Error(`the cached release in ${checkout} is incomplete; delete it`, { cause });
  }
}
