/**
 * Chooses the ports of a development cluster. The ports are saved in the data directory and reused
 * after a restart, so that the endpoints stay the same.
 */

import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { messageOf } from "../../src/errors.ts";
import { devPortsFileName } from "../../src/files/volumes.ts";
import { CommandError, usageError } from "../cli/exit.ts";
import { exists, readText, writeNewFile } from "../cli/files.ts";

export const host = "127.0.0.1";
/** Also the default. Fewer nodes could not hold three replicas. */
export const nodeCountMin = 3;
export const nodeCountMax = 9;
export const portMax = 0xffff;
const firstPortDefault = 7400;
const firstRedisPortDefault = 6380;

/** Returns one free port per node. `nodeCount` and `firstPort` are the values of --nodes and --port. */
export async function choosePorts(
  directory: string,
  nodeCount?: number,
  firstPort?: number,
): Promise<number[]> {
  const saved = await readSavedPorts(directory);
  if (saved === undefined) {
    const ports = portsFrom(firstPort ?? firstPortDefault, nodeCount ?? nodeCountMin, "--port");
    const hint = "choose another first port with --port, or --port 0 for free ports";
    return (await probePorts(ports, hint)).sort((a, b) => a - b);
  }
  if (nodeCount !== undefined && nodeCount !== saved.length) {
    const problem = `the cluster in ${directory} has ${saved.length} nodes, not ${nodeCount}`;
    throw usageError(problem, "omit --nodes, or use a new --data directory");
  }
  const constraint = `the cluster in ${directory} must keep its ports ${saved.join(", ")}`;
  if (firstPort !== undefined && firstPort !== 0 && firstPort !== saved[0]) {
    throw usageError(constraint, "omit --port, or use a new --data directory");
  }
  return probePorts(saved, `${constraint}; check whether it is already running`);
}

/**
 * Returns one Redis port per node. `firstPort` is the value of --redis-port. Without it, the nodes
 * pick free ports if the default ones are in use, so that several clusters can run at once.
 */
export async function chooseRedisPorts(
  firstPort: number | undefined,
  mainPorts: readonly number[],
): Promise<number[]> {
  const from = (first: number): number[] => portsFrom(first, mainPorts.length, "--redis-port");
  const hint = "choose another first port with --redis-port, or --redis-port 0 for free ports";
  if (firstPort === 0) return from(0);
  if (firstPort !== undefined) return probePorts(from(firstPort), hint);
  if (mainPorts[0] !== firstPortDefault) return from(0);
  return probePorts(from(firstRedisPortDefault), hint).catch(() => from(0));
}

/** Saves the ports, unless an earlier run saved them. */
export async function savePorts(directory: string, ports: readonly number[]): Promise<void> {
  const path = join(directory, devPortsFileName);
  if (!exists(path)) await writeNewFile(path, `${ports.join(" ")}\n`, 0o600);
}

/** Returns `count` consecutive ports, or zeros if `first` is 0. */
function portsFrom(first: number, count: number, flag: string): number[] {
  const firstMax = portMax + 1 - count;
  if (first > firstMax)
    throw usageError(`${flag} must be from 0 to ${firstMax} for ${count} nodes, got ${first}`);
  return Array.from({ length: count }, (_, i) => (first === 0 ? 0 : first + i));
}

async function readSavedPorts(directory: string): Promise<number[] | undefined> {
  const path = join(directory, devPortsFileName);
  if (!exists(path)) return undefined;
  const ports = (await readText(path)).trim().split(/\s+/).map(Number);
  const isPort = (port: number) => Number.isInteger(port) && port > 0 && port <= portMax;
  if (ports.length >= nodeCountMin && ports.length <= nodeCountMax && ports.every(isPort))
    return ports;
  throw new CommandError("FILE", `${path} must contain one port number for each node`, {
    hint: "delete the file, and give the cluster's size and first port with --nodes and --port",
  });
}

/**
 * Binds and releases all ports, and returns them with each 0 replaced by a free port. Without this
 * check, a busy port would leave a partly created cluster that cannot move to other ports.
 */
async function probePorts(ports: readonly number[], hint: string): Promise<number[]> {
  const servers = ports.map(() => createServer((socket) => socket.destroy()));
  try {
    for (const [i, server] of servers.entries()) {
      await once(server.listen({ host, port: ports[i], exclusive: true }), "listening").catch(
        (cause: { code?: string }) => {
          const reason = cause.code === "EADDRINUSE" ? "the port is in use" : messageOf(cause);
          const message = `cannot listen on ${host}:${ports[i]}: ${reason}`;
          throw new CommandError("ADDRESS_UNAVAILABLE", message, { hint, cause });
        },
      );
    }
    return servers.map((server) => (server.address() as AddressInfo).port);
  } finally {
    await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  }
}
