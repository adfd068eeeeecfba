/**
 * Uses /proc to find which node opened a loopback connection. If no node opened the connection, it
 * is attributed to the clients.
 */
import { existsSync, readdirSync, readFileSync, readlinkSync } from "node:fs";
import { clientHostId, type HostId } from "./links.ts";
import type { Endpoint, SourceResolver } from "./proxy.ts";

const tcpTablePath = "/proc/net/tcp";

export function canResolveSources(): boolean {
  return existsSync(tcpTablePath) && existsSync("/proc/self/fd");
}

/**
 * Returns a function that maps a connection to its source node. The function looks up which process
 * owns the connecting socket. `processes` returns the PID of each running node.
 */
export function procSourceResolver(processes: () => ReadonlyMap<HostId, number>): SourceResolver {
  return (remote, local) => {
    const inode = inodeOf(remote, local);
    if (inode === undefined) return clientHostId;
    for (const [hostId, pid] of processes()) if (holdsSocket(pid, inode)) return hostId;
    return clientHostId;
  };
}

/** Returns the inode of the connecting socket, which has `remote` as its local address. */
function inodeOf(remote: Endpoint, local: Endpoint): string | undefined {
  const ends = [hexPort(remote), hexPort(local)];
  for (const line of readFileSync(tcpTablePath, "latin1").split("\n")) {
    const fields = line.trim().split(/\s+/);
    const ports = [fields[1], fields[2]].map((address) => address?.split(":")[1]);
    if (ports[0] === ends[0] && ports[1] === ends[1]) return fields[9];
  }
  return undefined;
}

function hexPort({ port }: Endpoint): string {
  return port.toString(16).toUpperCase().padStart(4, "0");
}

function holdsSocket(pid: number, inode: string): boolean {
  try {
    const directory = `/proc/${pid}/fd`;
    return readdirSync(directory).some((fd) => isLinkTo(`${directory}/${fd}`, inode));
  } catch {
    // The process has just exited.
    return false;
  }
}

function isLinkTo(path: string, inode: string): boolean {
  try {
    return readlinkSync(path) === `socket:[${inode}]`;
  } catch {
    return false;
  }
}
