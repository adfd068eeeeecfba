/**
 * Adapter interface for the stores of `bench cluster speed`. Operations return the client library's
 * result unchanged, because a wrapper promise would add overhead. Keys are given by their index.
 */
import type { Requirements } from "../runner/peers.ts";
import type { RunningStore } from "./servers.ts";

export interface StoreConnectOptions {
  readonly endpoints: readonly string[];
  /** The workload `insert` appends to this array. */
  readonly keys: readonly string[];
  /** Maximum number of concurrent operations. */
  readonly callers: number;
}

export interface StoreEntry {
  /** Index of the key. */
  readonly index: number;
  readonly value: Buffer;
}

/** `caller` numbers the concurrent request loops from 0. No two callers write one key at once. */
export interface StoreClient {
  write(index: number, value: Buffer, caller: number): unknown;
  read(index: number): unknown;
  /** Writes distinct keys in one call. */
  writeMany(entries: readonly StoreEntry[], caller: number): Promise<unknown>;
  /** Reads keys in one call, and returns one `read` result per key. */
  readMany(indexes: readonly number[]): Promise<readonly unknown[]>;
  /** Overwrites distinct keys in one transaction. Absent if the store has no transactions. */
  readonly writeAtomically?: ((entries: readonly StoreEntry[]) => Promise<unknown>) | undefined;
  /** Prepares the keys that transactions have written for `write`. Its time is not measured. */
  afterTransactions?(): Promise<void>;
  /** Returns the value in a `read` result, or undefined if the key was not found. */
  valueIn(answer: unknown): Uint8Array | string | undefined;
  /** Returns the servers' cumulative counters of requests and messages. */
  counts?(): Promise<Readonly<Record<string, number>>>;
}

export interface StoreAdapter extends Requirements {
  /** Describes the store's settings below the result tables. */
  readonly note: string;
  /** Starts three servers, with their data in the empty `directory`. */
  start(directory: string): Promise<RunningStore>;
  /** The client lasts as long as its process. */
  connect(options: StoreConnectOptions): Promise<StoreClient>;
}
