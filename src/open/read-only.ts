/** Decides which calls `readOnly: true` refuses, at every location. */
import type { CallSpec } from "../client/queue/call-queue.ts";
import { adminCommandEntry } from "../core/admin/command-table.ts";
import { ClusterError } from "../errors.ts";

/** Throws READ_ONLY for a call that could change the database. */
export function refuseWrites({ access, command }: CallSpec): void {
  if (access !== "read") throw readOnlyError("write");
  if (command?.kind === "admin" && !onlyReads(command.name))
    throw readOnlyError(`run ${JSON.stringify(command.name)}`);
}

/** An unknown command has no handler. A newer node may know it as a write. */
function onlyReads(name: string): boolean {
  const { role, audit, run, isServerCommand } = adminCommandEntry(name);
  const isKnown = run !== undefined || isServerCommand === true;
  return role === "read" || (role === "admin" && isKnown && !audit);
}

function readOnlyError(action: string): ClusterError {
  const remedy = "open it without readOnly, in a location that this user can write";
  return new ClusterError("READ_ONLY", `cannot ${action}: the database is read-only; ${remedy}`);
}
