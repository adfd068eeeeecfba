/** Databases in scratch directories, closed and removed after each test. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import { type DatabaseOptions, EverwriteLevel } from "../../../native-free-engine/level.ts";

export function createLevelDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), "everwrite-level-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  return directory;
}

/** Opens a database at `location`, by default in a new temporary directory. */
export async function openLevel<K = string, V = string>(
  options: DatabaseOptions<K, V> = {},
  location = join(createLevelDirectory(), "db"),
): Promise<EverwriteLevel<K, V>> {
  const db = new EverwriteLevel<K, V>(location, options);
  onTestFinished(() => db.close());
  await db.open();
  return db;
}

/**
 * Returns the error code with which `failing` rejects. If the database failed to open, appends the
 * code of the error's `cause`.
 */
export async function levelErrorCode(failing: Promise<unknown>): Promise<string> {
  try {
    await failing;
  } catch (error) {
    const { code, cause } = error as { code?: string; cause?: { code?: string } };
    return code === "LEVEL_DATABASE_NOT_OPEN" ? `${code} < ${cause?.code}` : String(code);
  }
  return "resolved";
}
