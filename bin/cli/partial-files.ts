/**
 * Names the temporary files of `replaceFile`, and removes those of killed processes. The name is
 * FILE.HOST-PID-RANDOM.partial, which shows that kvctl wrote the file, and in which process.
 */

import { createHash, randomBytes } from "node:crypto";
import { readdir, readlink, unlink } from "node:fs/promises";
import { hostname } from "node:os";
import { basename, dirname, join } from "node:path";

export async function newPartialPath(destination: string): Promise<string> {
  return `${destination}.${await hostId()}-${process.pid}-${randomBytes(4).toString("hex")}.partial`;
}

/** Keeps the files of other hosts and containers, whose processes it cannot check. Ignores I/O errors. */
export async function removeStalePartials(destination: string): Promise<void> {
  const directory = dirname(destination);
  const prefix = `${basename(destination)}.${await hostId()}-`;
  for (const name of await readdir(directory).catch(() => [])) {
    if (!name.startsWith(prefix)) continue;
    const pid = /^(\d+)-[\da-f]{8}\.partial$/.exec(name.slice(prefix.length))?.[1];
    if (pid !== undefined && hasExited(Number(pid)))
      await unlink(join(directory, name)).catch(() => undefined);
  }
}

/** Identifies the host and, on Linux, the PID namespace. A PID has no meaning outside them. */
async function hostId(): Promise<string> {
  const namespace = await readlink("/proc/self/ns/pid").catch(() => "");
  return createHash("sha256").update(`${hostname()} ${namespace}`).digest("hex").slice(0, 8);
}

function hasExited(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return false;
  } catch (error) {
    // EPERM means that the process runs as another user.
    return error instanceof Error && "code" in error && error.code === "ESRCH";
  }
}
