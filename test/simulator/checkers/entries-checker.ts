/** Checks that the key entry and the token entry of each of a node's keys agree. */
import type { NodeId } from "../../../src/model/base/ids.ts";
import { findEntryMismatches } from "../../store/entry-checks.ts";
import type { SimCluster } from "../harness/cluster.ts";

export async function checkEntries(cluster: SimCluster, id: NodeId): Promise<string[]> {
  let reasons: string[] | undefined;
  void findEntryMismatches(cluster.engineOf(id))
    .catch((error: unknown) => [`${error}`])
    .then((found) => {
      reasons = found.map((reason) => `node ${id}: ${reason}`);
    });
  await cluster.runUntil(() => reasons !== undefined, 10_000);
  return reasons ?? [`node ${id} does not read its entries`];
}
