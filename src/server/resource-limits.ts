/** Divides the process's memory and file descriptors among the parts of a node. */

import { availableMemoryBytes, bufferScale } from "../../native-free-engine/base/memory.ts";

const connectionsMax = 10_000;
const engineFilesMax = 1_000;
/** Descriptors for Node.js itself, worker threads, compaction inputs and outputs, and checkpoints. */
const otherFiles = 128;
/** Connections that clients cannot keep open, so that probes and new peers can always connect. */
const reservedConnections = 128;

export interface DescriptorBudget {
  /** The engine's `maxOpenFiles`. */
  readonly engineFiles: number;
  /** The limit on client and peer connections. */
  readonly connectionsMax: number;
  readonly reservedConnections: number;
}

export function descriptorBudget(openFileLimit: number): DescriptorBudget {
  const engineFiles = Math.min(engineFilesMax, Math.floor(openFileLimit / 4));
  const available = openFileLimit - engineFiles - otherFiles - reservedConnections;
  return { engineFiles, connectionsMax: Math.min(connectionsMax, available), reservedConnections };
}

/** Returns a buffer size, reduced if the machine or container has little memory. */
export function scaleToMemory(bytes: number): number {
  return Math.floor(bytes * bufferScale(availableMemoryBytes()));
}
