/**
 * An isolated test network. Each node has its own network namespace. A hub namespace contains the
 * test process and the bridge that connects the nodes. Blackhole routes drop packets silently, like
 * a faulty switch.
 */

import type { HostId } from "../../bench/cluster/injection/links.ts";
import type { SourceResolver } from "../../bench/cluster/injection/proxy.ts";
import { runSystemCommand } from "./commands.ts";
import type { Teardown } from "./teardown.ts";

const subnet = "10.123.0";
export const hubIp = `${subnet}.254`;

export interface NamespaceNetwork {
  readonly name: string;
  addNode(hostId: HostId): void;
  ipOf(hostId: HostId): string;
  /** Returns the command prefix that runs a program in the node's namespace. */
  commandPrefix(hostId: HostId): readonly string[];
  dropPackets(hostId: HostId, direction: "outbound" | "inbound"): void;
  restoreRoutes(hostId: HostId): void;
  isDropping(hostId: HostId): boolean;
  readonly resolveSource: SourceResolver;
}

/**
 * Creates the hub namespace, which holds the bridge between the nodes. If `exists` is true, reuses
 * the hub namespace that the parent process created.
 */
export function openNamespaceNetwork(
  name: string,
  teardown: Teardown,
  exists = false,
): NamespaceNetwork {
  const inHub = (...args: readonly string[]): string => runSystemCommand("ip", "-n", name, ...args);
  const nameOf = (hostId: HostId): string => `${name}-${hostId}`;
  const ipOf = (hostId: HostId): string => `${subnet}.${hostId}`;
  if (!exists) {
    addNamespace(name, teardown);
    inHub("link", "add", "bridge", "type", "bridge");
    inHub("addr", "add", `${hubIp}/24`, "dev", "bridge");
    inHub("link", "set", "bridge", "up");
  }
  const blackholes = new Map<HostId, (() => void)[]>();
  const addBlackhole = (
    hostId: HostId,
    { namespace, to }: { readonly namespace: string; readonly to: string },
  ): void => {
    runSystemCommand("ip", "-n", namespace, "route", "replace", "blackhole", `${to}/32`);
    const remove = (): void =>
      void runSystemCommand("ip", "-n", namespace, "route", "del", "blackhole", `${to}/32`);
    blackholes.set(hostId, [...(blackholes.get(hostId) ?? []), remove]);
  };
  return {
    name,
    ipOf,
    addNode: (hostId) => {
      const node = nameOf(hostId);
      addNamespace(node, teardown);
      inHub("link", "add", `v${hostId}`, "type", "veth", "peer", "name", "eth0", "netns", node);
      inHub("link", "set", `v${hostId}`, "master", "bridge", "up");
      runSystemCommand("ip", "-n", node, "addr", "add", `${ipOf(hostId)}/24`, "dev", "eth0");
      runSystemCommand("ip", "-n", node, "link", "set", "eth0", "up");
    },
    commandPrefix: (hostId) => ["nsenter", `--net=/run/netns/${nameOf(hostId)}`, "--"],
    dropPackets: (hostId, direction) => {
      if (direction === "outbound") addBlackhole(hostId, { namespace: nameOf(hostId), to: hubIp });
      else addBlackhole(hostId, { namespace: name, to: ipOf(hostId) });
    },
    restoreRoutes: (hostId) => {
      for (const remove of blackholes.get(hostId) ?? []) remove();
      blackholes.delete(hostId);
    },
    isDropping: (hostId) => blackholes.has(hostId),
    resolveSource: ({ host }) => (host === hubIp ? 0 : Number(host.split(".").at(-1))),
  };
}

function addNamespace(name: string, teardown: Teardown): void {
  runSystemCommand("ip", "netns", "add", name);
  teardown.add(`removing the namespace ${name}`, () => {
    runSystemCommand("ip", "netns", "del", name);
  });
  runSystemCommand("ip", "-n", name, "link", "set", "lo", "up");
}
