/**
 * Adapter interface for the stores in the cluster benchmark. Operations return the client library's
 * result unchanged, because a wrapper promise would add overhead. The benchmark inspects read
 * results with `valueLength`.
 */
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

export interface StoreClient {
  write(operation: StoreOperation, value: Buffer): unknown;
  /** Reads a key. `replicas` is the read quorum. A store without quorums ignores that argument. */
  read(operation: StoreOperation, replicas: number): unknown;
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
  readonly unsupportedWorkloads?: readonly string[];
  /** Starts the servers, with their data in the empty `directory`. The caller removes it later. */
  start(directory: string, options: StoreStartOptions): Promise<RunningStore>;
  connect(request: StoreConnectOptions): Promise<StoreClient>;
}

export interface StoreStartOptions {
  /** Directory for the CPU profiles of servers that run on Node. */
  readonly profiles?: string;
}
