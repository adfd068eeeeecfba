/** Divides the process's memory and file descriptors among the parts of a node. */

import { cacheBytesMax } from "../../native-free-engine/base/limits.ts";
import {
  availableMemoryBytes,
  bufferScale,
  type CachePolicy,
} from "../../native-free-engine/base/memory.ts";
import { availableMemoryFraction } from "../../native-free-engine/env/platform.ts";

/** Leaves room for other clients beside 10,000 watches over HTTP. */
const connectionsMax = 12_000;
/** The engine gets this many descriptors, or a quarter of a lower limit, before connections do. */
const engineFilesBase = 1_000;
/** Enough for 512 GiB in blob files of 16 MiB. */
const engineFilesMax = 32_768;
/** Descriptors for Node.js itself, worker threads, compaction inputs and outputs, and checkpoints. */
const otherFiles = 128;
/** Connections that clients cannot keep open, so that probes and new peers can always connect. */
const reservedConnections = 128;
/** From this much memory, the default cache takes a quarter of it instead of an eighth. */
const largeMemoryBytes = 2 * 2 ** 30;
/**
 * The part of a node's cache that prefetching may fill, and that may be allocated however little
 * memory is available. Prefetching many GiB would slow the reads and busy an idle node.
 */
const baseCacheBytes = 104 << 20;

export interface DescriptorBudget {
  /** The engine's `maxOpenFiles`. */
  readonly engineFiles: number;
  /** The limit on client and peer connections. */
  readonly connectionsMax: number;
  readonly reservedConnections: number;
}

export function descriptorBudget(openFileLimit: number): DescriptorBudget {
  const base = Math.min(engineFilesBase, Math.floor(openFileLimit / 4));
  // Leave half of the spare descriptors to an application that embeds the node.
  const spare = openFileLimit - connectionsMax - otherFiles - reservedConnections;
  const engineFiles = Math.max(base, Math.min(engineFilesMax, Math.floor(spare / 2)));
  const available = openFileLimit - engineFiles - otherFiles - reservedConnections;
  return { engineFiles, connectionsMax: Math.min(connectionsMax, available), reservedConnections };
}

export interface CacheBudget {
  readonly bytes: number;
  readonly policy: CachePolicy;
}

export interface MemoryProbe {
  /** The memory that this process may use. */
  readonly limitBytes: number;
  /** The fraction of the host's memory that is free or reclaimable now. */
  availableFraction(): number;
}

/**
 * Sizes the block cache. A cache of the default size stops growing while less than a quarter of the
 * host's memory is available, because each of several nodes on a host sees all of its memory.
 */
export function cacheBudget(
  configuredBytes: number | undefined,
  memory: MemoryProbe = systemMemory(),
): CacheBudget {
  const policy = { prefetchBytesMax: baseCacheBytes };
  if (configuredBytes !== undefined) return { bytes: configuredBytes, policy };
  const share = memory.limitBytes >= largeMemoryBytes ? 1 / 4 : 1 / 8;
  const mayGrow = (usedBytes: number): boolean =>
    usedBytes < baseCacheBytes || memory.availableFraction() >= 1 / 4;
  return {
    bytes: Math.min(cacheBytesMax, Math.floor(share * memory.limitBytes)),
    policy: { ...policy, mayGrow },
  };
}

function systemMemory(): MemoryProbe {
  return { limitBytes: availableMemoryBytes(), availableFraction: availableMemoryFraction };
}

/** Returns a buffer size, reduced if the machine or container has little memory. */
export function scaleToMemory(bytes: number): number {
  return Math.floor(bytes * bufferScale(availableMemoryBytes()));
}
