/** Checks a data directory for a read-only node, which creates nothing and accepts any mode. */
import { accessSync, constants } from "node:fs";
import { join } from "node:path";
import { currentFileName } from "../../../native-free-engine/base/file-names.ts";
import { hasCode } from "../../../native-free-engine/errors.ts";
import { ClusterError, messageOf } from "../../errors.ts";
import { findDatabaseDirectory } from "../../files/volumes.ts";

/** Returns the directory of the database. Throws DATA_DIR_INVALID if it has none, or is unreadable. */
export function findReadableDatabase(data: string): string {
  const directory = findDatabaseDirectory(data);
  try {
    accessSync(join(directory, currentFileName), constants.R_OK);
    return directory;
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === "ENOENT") throw missingDatabaseError(data);
    const remedy = hasCode(cause, "EACCES")
      ? "run as the database's user, or read a copy that this user can read; " +
        "a writer refuses a directory that other users or a group can access"
      : "pass a database's directory";
    const message = `cannot read ${data}: ${messageOf(cause)}; ${remedy}`;
    throw new ClusterError("DATA_DIR_INVALID", message, { cause });
  }
}

export function missingDatabaseError(data: string): ClusterError {
  const remedy = "check the path, or open it once without readOnly";
  return new ClusterError("DATA_DIR_INVALID", `${data} holds no database; ${remedy}`);
}
