/**
 * Adapter interface for the stores in the cluster benchmark. Operations return the client library's
 * result unchanged, because a wrapper promise would add overhead. The benchmark inspects read
 * results with `valueLength`.
 */
import type { DurabilityClass } from "../lib/measurement.ts";
import type { UpdateWorkload } from "./plan.ts";

export interface RunningStore {
  /** Client addresses as HOST:PORT. */
  readonly endpoints: readonly string[];
  /** Process IDs of the servers. */
  readonly pids: readonly number[];
  /** Stops all server processes. Idempotent. */
  stop(): Promise<void>;
}

export interface StoreConnectOptions {
  readonly endpoints: readonly string[];
  /** The workload `insert` appends to this array. */
  readonly keys: readonly string[];
  /** Maximum number of concurrent operations. */
  readonly callers: number;
}

export interface StoreOperation {
  /** Index of the key. The benchmark never writes one key from two callers at once. */
  readonly index: number;
  /** Zero-based index of the concurrent request loop that issues this operation. */
  readonly caller: number;
}

export interface StoreEntry {
  /** Index of the key. */
  readonly index: number;
  readonly value: Buffer;
}

export interface VersionedValue {
  readonly value: Uint8Array | undefined;
  readonly version?: string | undefined;
}

/** The calls of the update workloads. Keys are given by index. */
export interface StoreUpdates {
  set(index: number, value: Buffer): unknown;
  readVersioned(indexes: readonly number[]): Promise<readonly VersionedValue[]>;
  /** Returns the key's new version, or undefined if the key was not at `version`. */
  compareAndSet?(index: number, value: Buffer, version: string): Promise<string | undefined>;
  /** Adds 1 to a counter that all callers share, and returns its total. */
  increment?(): Promise<number>;
  /** Overwrites distinct keys in one transaction. */
  setAtomically?(entries: readonly StoreEntry[]): Promise<unknown>;
  /**
   * Moves `amount` from the first to the second of two accounts that all callers share, in one
   * transaction. Returns their new balances. An absent account has a balance of 0.
   */
  transfer?(amount: number): Promise<readonly number[]>;
}

export interface StoreClient {
  readonly updates?: StoreUpdates;
  write(operation: StoreOperation, value: Buffer): unknown;
  /** Reads a key. `replicas` is the read quorum. A store without quorums ignores that argument. */
  read(operation: StoreOperation, replicas: number): unknown;
  /** Writes distinct keys in one call. The preload also uses it. */
  writeMany?(entries: readonly StoreEntry[], caller: number): Promise<unknown>;
  /** Reads keys in one call, and returns one `read` result per key. */
  readMany?(indexes: readonly number[]): Promise<readonly unknown[]>;
  /** Returns the length of the value in a `read` result, or -1 if the key was not found. */
  valueLength(answer: unknown): number;
  /** Returns the servers' cumulative counters. */
  counts?(): Promise<Readonly<Record<string, number>>>;
  close(): Promise<void>;
}

export interface StoreAdapter {
  readonly name: string;
  /** The npm package of the client library, installed on demand. */
  readonly package?: string;
  /** The required server binary and the Debian package that provides it. */
  readonly server?: { readonly command: string; readonly debian: string };
  /** Notes printed below the result tables. */
  readonly notes: readonly string[];
  /** The failure that an acknowledged write survives. Absent if the servers store nothing. */
  readonly durability?: DurabilityClass | undefined;
  /** Whether the client has `writeMany` and `readMany`, which the batch workloads need. */
  readonly supportsBatches?: boolean;
  /** The workloads for which the client's `updates` has the calls. */
  readonly updateWorkloads?: readonly UpdateWorkload[];
  readonly unsupportedWorkloads?: readonly string[];
  /** Starts the servers, with their data in the empty `directory`. The caller removes it later. */
  start(directory: string, options: StoreStartOptions): Promise<RunningStore>;
  connect(request: StoreConnectOptions): Promise<StoreClient>;
}

export interface StoreStartOptions {
  /** Directory for the CPU profiles of servers that run on Node. */
  readonly profiles?: string;
}
