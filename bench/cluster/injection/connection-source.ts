/**
 * Uses /proc to find which node opened a loopback connection. If no node opened the connection, it
 * is attributed to the clients.
 */
import { existsSync, readdirSync, readlinkSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { clientHostId, type HostId } from "./links.ts";
import type { Endpoint, SourceResolver } from "./proxy.ts";

const tcpTablePath = "/proc/net/tcp";
/** A read can miss a socket if the table changes meanwhile. */
const readsMax = 3;
let lastRead: Promise<unknown> = Promise.resolve();
let nextRead: Promise<string> | undefined;

export function canResolveSources(): boolean {
  return existsSync(tcpTablePath) && existsSync("/proc/self/fd");
}

/**
 * Returns a function that maps a connection to its source node. The function looks up which process
 * owns the connecting socket. `processes` returns the PID of each running node.
 */
export function procSourceResolver(processes: () => ReadonlyMap<HostId, number>): SourceResolver {
  return async (remote, local) => {
    const inode = await inodeOf(remote, local);
    if (inode === undefined) return clientHostId;
    for (const [hostId, pid] of processes()) if (holdsSocket(pid, inode)) return hostId;
    return clientHostId;
  };
}

/** Returns the inode of the connecting socket, which has `remote` as its local address. */
async function inodeOf(remote: Endpoint, local: Endpoint): Promise<string | undefined> {
  const entry = new RegExp(`:${hexPort(remote)} \\w+:${hexPort(local)}(?: +\\S+){6} +(\\d+)`);
  for (let read = 0; read < readsMax; read++) {
    const inode = entry.exec(await readTcpTable())?.[1];
    if (inode !== undefined) return inode;
  }
  return undefined;
}

/**
 * Callers share the next read, which takes 10 ms or more. A blocking read for each connection would
 * delay the proxied traffic, and so cause further reconnections.
 */
function readTcpTable(): Promise<string> {
  nextRead ??= lastRead.then(() => {
    nextRead = undefined;
    return readFile(tcpTablePath, "latin1");
  });
  lastRead = nextRead.catch(() => undefined);
  return nextRead;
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
