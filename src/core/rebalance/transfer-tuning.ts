/** The limits and timeouts of partition transfers. */

export const transferDefaults = {
  /** Limit on concurrent inbound streams. */
  inboundMax: 2,
  /** The initial rate limit, for sent and for received bytes each. 0 means no limit. */
  bytesPerSecond: 0,
  /** Mean delay before retrying a source node that was busy or timed out. */
  retryMs: 250,
  /**
   * Delay before a new transfer starts. It lowers the latency spike at each epoch of a join: every
   * node is briefly busy installing the ring, and transfers would add to that load.
   */
  startDelayMs: 100,
  /** Chunks per request. */
  chunks: 4,
  /** Limit on concurrent outbound transfers. */
  outboundMax: 2,
  /** Idle timeout after which a transfer frees its slot in the `outboundMax` concurrency limit. */
  leaseMs: 5_000,
  /** Limits on a chunk. The target stores it in one event-loop turn, while client requests wait. */
  chunkKeys: 512,
  chunkBytes: 256 << 10,
};

export type TransferTuning = Readonly<typeof transferDefaults>;

/** Under a rate limit, a chunk or a request covers about this much time's worth of bytes. */
export const limitedChunkMs = 100;
