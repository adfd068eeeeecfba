/** A cluster whose nodes run behind proxies and with a sync preload, for lasting faults and partitions. */

import { linksBetween } from "../../../bench/cluster/injection/links.ts";
import { LoopbackNetwork } from "../../../bench/cluster/injection/network.ts";
import { SlowSyncs } from "../../../bench/cluster/injection/slow-syncs.ts";
import { countPartitionsLed, ProcessCluster } from "../../support/process-cluster.mjs";
import { log } from "../campaign.mjs";

export { selectLastingFaults } from "../../../bench/cluster/injection/lasting-faults.ts";

export class ProxiedCluster extends ProcessCluster {
  #network = new LoopbackNetwork();
  #lastHostId = 0;

  async createNode(port) {
    const node = super.createNode(port);
    const hostId = ++this.#lastHostId;
    const address = await this.#network.addProxy(hostId, port);
    const syncs = new SlowSyncs(`${node.data}.sync-ms`);
    return {
      ...node,
      address,
      listen: node.address,
      hostId,
      syncs,
      flags: ["--advertise", address],
      nodeFlags: syncs.flags,
      onSpawn: (pid) => this.#network.pids.set(hostId, pid),
    };
  }

  /** Begins the fault at the node that leads most partitions. Returns a function that ends it. */
  async injectAtLeader(fault, writeLarge) {
    const counts = await Promise.all(this.nodes.map(countPartitionsLed));
    const leader = this.nodes[counts.indexOf(Math.max(...counts))];
    log(`  node ${leader.hostId} is the target; partitions led: ${counts.join(", ")}`);
    return fault.begin({
      links: this.#network.links,
      host: leader.hostId,
      peers: this.nodes.filter((node) => node !== leader).map(({ hostId }) => hostId),
      pid: leader.process.child.pid,
      syncs: leader.syncs,
      writeLarge,
    });
  }

  /** Cuts the links between `nodes` and the other nodes, but not to clients. Returns a function that heals them. */
  cutOff(nodes) {
    const [inside, outside] = [true, false].map((side) =>
      this.nodes.filter((node) => nodes.includes(node) === side).map(({ hostId }) => hostId),
    );
    const links = [...linksBetween(inside, outside), ...linksBetween(outside, inside)];
    log(`  nodes ${inside.join(", ")} are cut off`);
    this.#network.links.cut(links);
    return () => this.#network.links.heal(links, { reset: true });
  }

  /** Runs kvctl against one node, and resolves with its exit code and output. */
  kvctlAt(node, ...args) {
    return node.build.kvctl(["-e", node.address, ...args]);
  }

  async close() {
    await super.close();
    this.#network.close();
  }
}
