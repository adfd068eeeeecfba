/**
 * The cluster client. It fetches the ring and sends each request to an owner of the key. Errors
 * surface only through calls, never as events or uncaught exceptions.
 */

import { deadlineMsDefault, valueBytesMax } from "../core/base/limits.ts";
import type { BucketRecord } from "../core/ring/ring-state.ts";
import type { Operation } from "../core/versions/operations.ts";
import { ClusterError } from "../errors.ts";
import type {
  BucketProperties,
  CallOptions,
  Client,
  ConnectOptions,
  ExportedEntry,
  ExportOptions,
  NamedBucket,
  ScanOptions,
} from "./api.ts";
import { type BucketParts, ClusterBucket } from "./bucket.ts";
import { Calls } from "./calls.ts";
import { parseEndpoints } from "./endpoints.ts";
import { Increments } from "./increment.ts";
import {
  checkBucket,
  checkOptions,
  propertiesFrom,
  settingsFrom,
  signalFrom,
  timeoutFrom,
} from "./input.ts";
import { Pool } from "./pool.ts";
import { unexpected } from "./results.ts";
import { bucketsWithData, exportEntries } from "./scan.ts";
import { Turns } from "./update-queue.ts";

/**
 * Connects through any of the `HOST:PORT` endpoints and resolves once a node has sent the ring.
 * Waits for nodes that are starting. If all endpoints fail or the timeout passes, rejects with
 * NO_ENDPOINT or a handshake error such as AUTH_FAILED.
 */
export async function connect(
  endpoints: string | readonly string[],
  options: ConnectOptions = {},
): Promise<Client> {
  const client = new ClusterClient(parseEndpoints(endpoints), options);
  try {
    await client.ready();
  } catch (error) {
    await client.close();
    throw error;
  }
  return client;
}

/** How long `connect` waits for the requested data centre before accepting another. */
const placedMs = 1_000;

/** A client is the default bucket plus the cluster-wide operations. */
class ClusterClient extends ClusterBucket implements Client {
  readonly #pool: Pool;
  readonly #parts: BucketParts;
  readonly #onChange = new Set<() => void>();

  constructor(endpoints: readonly string[], options: ConnectOptions) {
    const timeoutMs = timeoutFrom(options.timeoutMs, deadlineMsDefault);
    const { isAware, headers, tls, dc, callsMax, hedge } = settingsFrom(options);
    const pool = new Pool({
      endpoints,
      isAware,
      headers,
      tls,
      dc,
      onChange: () => {
        calls.retry();
        for (const listener of this.#onChange) listener();
      },
    });
    const calls = new Calls({ lines: pool, callsMax, hedge });
    const parts = {
      calls,
      timeoutMs,
      ring: () => pool.ring,
      newOperation,
      turns: new Turns(),
      increments: new Increments(),
    };
    super("", parts);
    this.#pool = pool;
    this.#parts = parts;
  }

  /** Resolves once the ring is known and the wait for the requested data centre has ended. */
  ready(): Promise<void> {
    return new Promise((resolve, reject) => {
      const settle = (error?: ClusterError): void => {
        clearTimeout(timer);
        clearTimeout(patience);
        this.#onChange.delete(look);
        if (error === undefined) resolve();
        else reject(error);
      };
      let isPatient = true;
      const look = (): void => {
        const isPlaced = this.#pool.isPlaced || !isPatient;
        if (this.#pool.ring !== undefined && isPlaced) settle();
        else if (this.#pool.hasFailed) settle(this.#unreachable());
      };
      const timer = setTimeout(() => settle(this.#unreachable()), this.#parts.timeoutMs);
      const patience = setTimeout(
        () => {
          isPatient = false;
          look();
        },
        Math.min(placedMs, this.#parts.timeoutMs / 2),
      );
      this.#onChange.add(look);
    });
  }

  bucket(name: string): NamedBucket {
    checkBucket(name);
    return new ClusterBucket(name, this.#parts);
  }

  async createBucket(
    name: string,
    properties: BucketProperties = {},
    options?: CallOptions,
  ): Promise<void> {
    checkBucket(name);
    await this.admin("bucket-create", { ...propertiesFrom(properties), name }, options);
  }

  async setBucket(
    name: string,
    properties: BucketProperties,
    options?: CallOptions,
  ): Promise<void> {
    checkBucket(name);
    await this.admin("bucket-set", { ...propertiesFrom(properties), name }, options);
  }

  async buckets(options?: CallOptions): Promise<readonly BucketRecord[]> {
    const answer = await this.admin("bucket-list", {}, options);
    return (answer as { readonly buckets: readonly BucketRecord[] }).buckets;
  }

  exportEntries(options: ExportOptions = {}): AsyncIterable<ExportedEntry> {
    return exportEntries(this.#parts, options);
  }

  bucketsWithData(options: Omit<ScanOptions, "limit"> = {}): Promise<string[]> {
    return bucketsWithData(this.#parts, options);
  }

  async admin(name: string, args: object = {}, options: CallOptions = {}): Promise<unknown> {
    checkOptions("admin", options);
    const text = JSON.stringify(args);
    if (text.length > valueBytesMax / 4) {
      throw new ClusterError(
        "INVALID_ARGUMENT",
        `arguments of ${name} have ${text.length} characters; the limit is ${valueBytesMax / 4}`,
      );
    }
    const command = { kind: "admin", name, arguments: text, deadlineMs: 0 } as const;
    const { result } = await this.#parts.calls.run({
      command,
      place: undefined,
      token: undefined,
      preferred: 0,
      timeoutMs: timeoutFrom(options.timeoutMs, this.#parts.timeoutMs),
      signal: signalFrom(options.signal),
    });
    if (result.kind !== "answer") throw unexpected(result);
    try {
      return JSON.parse(result.json);
    } catch (cause) {
      throw new ClusterError("INTERNAL", `the node's reply to ${name} is not JSON`, { cause });
    }
  }

  async close(): Promise<void> {
    this.#parts.calls.close();
    this.#pool.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #unreachable(): ClusterError {
    const { code, why } = this.#pool.describeFailures() ?? {
      ...({ code: "NO_ENDPOINT", why: "no node sent the ring" } as const),
    };
    const what = code === "NO_ENDPOINT" ? "no node is reachable" : "connection rejected";
    return new ClusterError(code, `${what}: ${why}`);
  }
}

/** Creates the operation ID that identifies a write across retries. */
function newOperation(): Operation {
  return { at: Date.now(), nonce: Math.floor(Math.random() * 0x100000000), retried: false };
}
