/** Membership faults: nodes join, leave or restart with an empty disk. */
import type { Status } from "../../src/index.ts";
import { type FaultContext, type NemesisFault, pickTarget } from "./fault.ts";
import { pick } from "./schedule.ts";

const extraNodesMax = 2;

export const join: NemesisFault = {
  name: "join",
  meanIntervalMs: 10_000,
  needs: [],
  inject: async (context) => {
    const { cluster, size } = context;
    if (cluster.members.length >= size + extraNodesMax || !(await isMembershipStable(context)))
      return "";
    const node = await cluster.add();
    node.allowExit("joining");
    cluster.start(node);
    return `node ${node.hostId} joins`;
  },
};

export const leave: NemesisFault = {
  name: "leave",
  meanIntervalMs: 12_000,
  needs: [],
  inject: async (context, random) => {
    const { cluster, client, size } = context;
    const node = pick(cluster.live, random);
    if (node === undefined || cluster.members.length <= size) return "";
    if (!(await isMembershipStable(context))) return "";
    node.allowExit("leaving");
    try {
      await client.admin("leave", { node: cluster.addressOf(node.hostId) }, { timeoutMs: 3_000 });
    } catch (error) {
      // The cluster may still commit the leave request, even though the command returned an error.
      return `leave of node ${node.hostId} returned ${(error as { code?: string }).code}`;
    }
    return `node ${node.hostId} leaves`;
  },
};

/**
 * Restarts a node with an empty data directory. This happens at most once per run, so an
 * acknowledged write loses at most one replica.
 */
export const wipe: NemesisFault = {
  name: "wipe",
  meanIntervalMs: 20_000,
  needs: ["signals"],
  inject: async (context, random) => {
    const { cluster } = context;
    const node = pickTarget(context, random);
    const isFirst = cluster.nodes.every(({ wasWiped }) => !wasWiped);
    if (node?.id === undefined || !isFirst || !(await isMembershipStable(context))) return "";
    await node.kill();
    cluster.wipe(node);
    node.wasWiped = true;
    node.allowExit("joining");
    cluster.start(node);
    return `node ${node.hostId} restarts with an empty disk`;
  },
};

/**
 * Whether no join, leave or transfer is in progress. Membership faults check this first, because
 * the cluster performs one membership change at a time.
 */
async function isMembershipStable({ client, cluster }: FaultContext): Promise<boolean> {
  try {
    const status = (await client.admin("status", {}, { timeoutMs: 2_000 })) as Status;
    const { nodes, transfers } = status;
    const areMembers = nodes.every(({ state }) => state === "member");
    return transfers === 0 && areMembers && nodes.length === cluster.members.length;
  } catch {
    return false;
  }
}
