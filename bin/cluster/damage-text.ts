/** Describes damaged tables and blob files in the output of `status`, `repair` and `verify`. */
import type { DamagedTable, Status } from "../../src/index.ts";

const stateText: Readonly<Record<DamagedTable["state"], string>> = {
  detected: "awaiting quarantine; if this lasts, see the node's log",
  rebuilding: "quarantined; refilling from the other replicas",
  lost: 'data lost: no other replica has it; restore a backup, then run "kvctl verify --accept-loss"',
};
const noReplicaText =
  'no other replica has its keys, so their reads fail; run "kvctl verify --accept-loss" to give them up, then restore a backup';

export function fileKind(file: string): string {
  return file.endsWith(".blob") ? "blob file" : "table";
}

export function damageLines(tables: Status["damagedTables"] = []): string[] {
  return tables.flatMap(({ node, file, problem, state, hasNoReplica }) => [
    `! damaged ${fileKind(file)} on node ${node}: ${problem}`,
    `  ${hasNoReplica ? noReplicaText : stateText[state]}`,
  ]);
}
