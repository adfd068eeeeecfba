/**
 * Builds release 0.1.0 from the Git history, so that tests can run it alongside the current code.
 */
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const releasedCommit = "29279353b3f0fe89986fac443a7cc0c6d68049fd";
const repository = join(import.meta.dirname, "../..");

/**
 * Builds release 0.1.0 and returns the path of the checkout. The checkout has its own dependencies
 * and no type declarations. It is cached in the temporary directory, so do not modify it.
 * Concurrent callers build in separate directories, and the first finished build is kept.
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
