/** Replaces a client's TCP connections, for `open` and the simulator. */

import type { NodeId } from "../../model/base/ids.ts";
import type { KeyRange } from "../../model/base/key-range.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import type { SignVersion } from "../../protocol/codec/signed-context.ts";
import type { LocalCalls } from "../../protocol/local-calls.ts";
import type { ReadView } from "../../protocol/local-reads.ts";
import type { dial } from "../../transport/sockets.ts";

export interface Transport {
  readonly dial: typeof dial;
  /** Set for a database that the client reaches through one node, whatever the ring lists. */
  readonly local?: LocalDatabase;
  /** Returns the node that runs in this thread now. */
  readonly localNode?: () => LocalNode | undefined;
}

/**
 * The executor and the views of a node in this thread (server/in-process-calls.ts). Its calls return a refusal
 * only for a false condition. They leave any other error to a request.
 */
export interface LocalNode extends Omit<LocalCalls, "isActive"> {
  readonly id: NodeId;
  readonly signVersion: SignVersion;
  /** False once the calls have taken 1 ms of this event-loop turn. */
  readonly hasTimeLeft: boolean;
  /** Resolves in a later event-loop turn, in the order of the calls. */
  waitForTime(): Promise<void>;
  /** Resolves in a later turn if the last call left no time, so that a loop of reads lets timers run. */
  resolve<T>(value: T): Promise<T>;
  /** Returns undefined if the listing needs requests. */
  pin(bucket: string): ReadView | undefined;
  /** Counts the keys of the range, if the node has their number in memory. */
  countFromMemory(bucket: string, range: KeyRange): Promise<number | undefined> | undefined;
  /** Calls `read`, which reads one page of a view, and counts it as a request. */
  readPage(
    listing: { readonly bucket: string; readonly range: KeyRange },
    read: () => Promise<void> | undefined,
  ): Promise<void> | undefined;
  /** Reads one key of a view, and counts that as a request. */
  readKey(bucket: string, view: ReadView, key: Uint8Array): ReturnType<ReadView["get"]>;
}

export interface LocalDatabase {
  /**
   * Called before each connection attempt, with the client's ring if it has been connected. It then
   * reconnects only for a call or a watch. Rejects with a `ClusterError`.
   */
  prepare(ring: RingState | undefined): Promise<void>;
  /** The other process that runs the node. */
  readonly holderPid?: number | undefined;
  /** When a starting holder last made progress, on the `performance.now()` clock. */
  readonly startProgressAt?: number;
  /** Calls `send` once the node has every write that precedes the request, unless it `continuesView`. Default: at once. */
  runRequest?<T>(send: () => Promise<T>, continuesView: boolean): Promise<T>;
  /** True while the node runs on a private view, whose own writes never reach the database. */
  readonly hasPrivateView?: boolean;
  /** The wall clock by which values expire. Default: the real one. */
  readonly wallTime?: () => number;
  /** Called when the client has closed. */
  close(): Promise<void>;
}
