/** The workloads of `bench bulk` that run kvctl on a directory. Their time includes the start of its process. */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import type { open } from "../../src/index.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import { once } from "./workloads.ts";

export interface FileTarget {
  readonly kvctlPath: string;
  /** The entry module of the build. */
  readonly url: string;
  /** A closed database with `n` keys. */
  readonly location: string;
  /** Holds the files and the new databases. */
  readonly directory: string;
}

export const fileCommandNames = ["export", "backup", "import", "restore"] as const;
export type FileCommandName = (typeof fileCommandNames)[number];

/** Returns keys per second. `import` and `restore` write to a new database. */
export async function runFileCommand(
  name: FileCommandName,
  target: FileTarget,
  n: number,
): Promise<number> {
  const { kvctlPath, url, location, directory } = target;
  const kvctl = (database: string, ...args: string[]): Promise<number> =>
    once(n, () => promisify(execFile)(process.execPath, [kvctlPath, "--db", database, ...args]));
  const writer = name === "export" || name === "import" ? "export" : "backup";
  const file = join(directory, writer === "export" ? "keys.ndjson" : "keys.backup");
  if (name === writer) {
    await rm(file, { force: true });
    return kvctl(
      location,
      ...(name === "export" ? ["export", "--out"] : ["backup", "create"]),
      file,
    );
  }
  if (!existsSync(file)) await runFileCommand(writer, target, n);
  const build: { open: typeof open } = await import(url);
  return withTempDirectory(directory, async (database) => {
    await (await build.open(database)).close();
    const rate = await kvctl(database, ...(name === "import" ? [name] : ["backup", name]), file);
    await using db = await build.open(database);
    const count = await db.count();
    if (count !== n) throw new Error(`${name} wrote ${count} of ${n} keys`);
    return rate;
  });
}
