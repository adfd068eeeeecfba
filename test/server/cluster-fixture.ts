/** Forms clusters of in-process nodes, and waits until they have no data to move. */
import type { Status } from "../../src/index.ts";
import type { NodeConfig } from "../../src/server/config/config.ts";
import type { RunningNode } from "../../src/server/server.ts";
import { waitFor } from "../support/wait-for.mjs";

/** A fixture that starts nodes and later closes them, such as `NodeFixture`. */
interface NodeStarter {
  start(name: string, overrides: Partial<NodeConfig>): Promise<RunningNode>;
}

interface SettleOptions {
  /** For nodes that require one. */
  readonly token?: string;
  condition?(status: Status): boolean;
}

/**
 * Starts nodes named "n1", "n2" and so on, joins them to the first, and waits until the cluster has
 * settled. `nodes` is their number, or the settings of each.
 */
export async function startCluster(
  fixture: NodeStarter,
  nodes: number | readonly Partial<NodeConfig>[] = 3,
): Promise<RunningNode[]> {
  const started: RunningNode[] = [];
  for (const settings of typeof nodes === "number" ? Array(nodes).fill({}) : nodes) {
    const seeds = started[0] && { join: [started[0].address] };
    started.push(await fixture.start(`n${started.length + 1}`, { ...seeds, ...settings }));
  }
  await waitUntilSettled(started);
  return started;
}

/**
 * Waits until each node sees all of `nodes` live, no transfer or rebuild, and `condition` true. It
 * asks every node, because a node can learn of a ring change later than its peers.
 */
export async function waitUntilSettled(
  nodes: readonly RunningNode[],
  { token, condition = () => true }: SettleOptions = {},
): Promise<void> {
  for (const node of nodes) {
    await node.joined;
    await using client = await node.client({ routing: "any", token });
    let status: Status | undefined;
    const isSettled = async (): Promise<boolean> => {
      status = (await client.admin("status")) as Status;
      const liveCount = status.nodes.filter(({ live }) => live).length;
      const isIdle = status.transfers + status.rebuilding === 0;
      return liveCount === nodes.length && isIdle && condition(status);
    };
    const description = () => `node ${node.id} to settle; its status is ${JSON.stringify(status)}`;
    await waitFor(description, isSettled, { intervalMs: 20 });
  }
}
