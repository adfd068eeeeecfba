/** Replaces a client's TCP connections, for `open` and the simulator. */
import type { RingState } from "../core/ring/ring-state.ts";
import type { dial } from "../transport/sockets.ts";

export interface Transport {
  readonly dial: typeof dial;
  /** Set for a database that the client reaches through one node, whatever the ring lists. */
  readonly local?: LocalDatabase;
}

export interface LocalDatabase {
  /**
   * Called before each connection attempt, with the client's ring if it has been connected. It then
   * reconnects only for a call or a watch. Rejects with a `ClusterError`.
   */
  prepare(ring: RingState | undefined): Promise<void>;
  /** Names the other process that runs the node, for the message of a timeout. */
  describeHolder(): string | undefined;
  /** Calls `send` once the node has every write that precedes the request. Default: at once. */
  runRequest?<T>(send: () => Promise<T>): Promise<T>;
  /** The wall clock by which values expire. Default: the real one. */
  readonly wallTime?: () => number;
  /** Called when the client has closed. */
  close(): Promise<void>;
}
