/** Salvages a database on the local file system. */
import { absolutePath } from "./base/absolute-path.ts";
import { nodeDisk } from "./env/node-disk.ts";
import { systemClock } from "./env/system-clock.ts";
import { newIdentity } from "./open-local.ts";
import { type SalvageReport, salvageDatabase } from "./tools/salvage.ts";

/** Unlike `salvageEngine`, this accepts a node's database, which the caller must then mark as incomplete. */
export function salvageLocalEngine(location: string): Promise<SalvageReport> {
  return salvageDatabase(nodeDisk(), systemClock, absolutePath(location), newIdentity);
}
