/**
 * An isolated network: one namespace per node, and a hub namespace with the bridge and the test
 * process. Blackhole routes drop packets silently, like a faulty switch.
 */
import { runSystemCommand } from "./commands.ts";
import type { HostId } from "./links.ts";
import type { SourceResolver } from "./proxy.ts";
import type { Teardown } from "./teardown.ts";

const subnet = "10.123.0";
export const hubIp = `${subnet}.254`;

export interface NamespaceNetwork {
  readonly name: string;
  addNode(place: HostId): void;
  ipOf(place: HostId): string;
  /** Returns the command prefix that runs a program in the node's namespace. */
  commandPrefix(place: HostId): readonly string[];
  dropPackets(place: HostId, direction: "mute" | "deaf"): void;
  restoreRoutes(place: HostId): void;
  isDropping(place: HostId): boolean;
  readonly whoDials: SourceResolver;
}

/** Creates the hub namespace, or with `exists` uses the one that the parent process created. */
export function openNamespaceNetwork(
  name: string,
  teardown: Teardown,
  exists = false,
): NamespaceNetwork {
  const inHub = (...args: readonly string[]): string => runSystemCommand("ip", "-n", name, ...args);
  const nameOf = (place: HostId): string => `${name}-${place}`;
  const ipOf = (place: HostId): string => `${subnet}.${place}`;
  if (!exists) {
    addNamespace(name, teardown);
    inHub("link", "add", "bridge", "type", "bridge");
    inHub("addr", "add", `${hubIp}/24`, "dev", "bridge");
    inHub("link", "set", "bridge", "up");
  }
  const blackholes = new Map<HostId, (() => void)[]>();
  const addBlackhole = (
    place: HostId,
    { namespace, to }: { readonly namespace: string; readonly to: string },
  ): void => {
    runSystemCommand("ip", "-n", namespace, "route", "replace", "blackhole", `${to}/32`);
    const remove = (): void =>
      void runSystemCommand("ip", "-n", namespace, "route", "del", "blackhole", `${to}/32`);
    blackholes.set(place, [...(blackholes.get(place) ?? []), remove]);
  };
  return {
    name,
    ipOf,
    addNode: (place) => {
      const node = nameOf(place);
      addNamespace(node, teardown);
      inHub("link", "add", `v${place}`, "type", "veth", "peer", "name", "eth0", "netns", node);
      inHub("link", "set", `v${place}`, "master", "bridge", "up");
      runSystemCommand("ip", "-n", node, "addr", "add", `${ipOf(place)}/24`, "dev", "eth0");
      runSystemCommand("ip", "-n", node, "link", "set", "eth0", "up");
    },
    commandPrefix: (place) => ["nsenter", `--net=/run/netns/${nameOf(place)}`, "--"],
    dropPackets: (place, direction) => {
      if (direction === "mute") addBlackhole(place, { namespace: nameOf(place), to: hubIp });
      else addBlackhole(place, { namespace: name, to: ipOf(place) });
    },
    restoreRoutes: (place) => {
      for (const remove of blackholes.get(place) ?? []) remove();
      blackholes.delete(place);
    },
    isDropping: (place) => blackholes.has(place),
    whoDials: ({ host }) => (host === hubIp ? 0 : Number(host.split(".").at(-1))),
  };
}

function addNamespace(name: string, teardown: Teardown): void {
  runSystemCommand("ip", "netns", "add", name);
  teardown.add(`removing the namespace ${name}`, () => {
    runSystemCommand("ip", "netns", "del", name);
  });
  runSystemCommand("ip", "-n", name, "link", "set", "lo", "up");
}
