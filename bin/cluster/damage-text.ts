/** Describes damaged tables in the output of `status`, `repair` and `verify`. */
import type { DamagedTable, Status } from "../../src/index.ts";

const stateText: Readonly<Record<DamagedTable["state"], string>> = {
  detected: "awaiting quarantine; if this lasts, see the node's log",
  rebuilding: "quarantined; refilling from the other replicas",
  lost: 'data lost: no other replica has it; restore a backup, then run "kvctl verify --accept-loss"',
};

export function damageLines(tables: Status["damagedTables"] = []): string[] {
  return tables.flatMap(({ node, problem, state }) => [
    `! damaged table on node ${node}: ${problem}`,
    `  ${stateText[state]}`,
  ]);
}
