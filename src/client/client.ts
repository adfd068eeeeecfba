/**
 * The cluster client. It fetches the ring and sends each request to an owner of the key. Errors
 * surface only through calls, never as events or uncaught exceptions.
 */

import type { CallMemory } from "../../native-free-engine/base/call-memory.ts";
import {
  clearTimeout,
  performance,
  setImmediate,
  setTimeout,
  sleep,
} from "../../native-free-engine/base/real-timers.ts";
import { viewCodec } from "../../native-free-engine/base/value-encoding.ts";
import { unexpectedReplyError } from "../calls/backend.ts";
import { dropBucket } from "../calls/drop-bucket.ts";
import { continuesView } from "../calls/view-lease.ts";
import { ClusterError, invalidArgument, invalidType, messageOf } from "../errors.ts";
import { deadlineMsDefault, valueBytesMax } from "../model/base/limits.ts";
import type { BucketRecord, RingState } from "../model/ring/ring-state.ts";
import { type BucketCreationReply, isBucketCreated } from "../protocol/admin/buckets.ts";
import { handshakeMsMax } from "../transport/sockets.ts";
import type {
  Bucket,
  BucketOptions,
  BucketProperties,
  CallOptions,
  Client,
  ConnectOptions,
  CreateBucketOptions,
  CreatedBucket,
  DroppedBucket,
  EncodingOption,
  Endpoint,
  ExportedEntry,
  ExportOptions,
  KeyEncodingOption,
  NewBucketProperties,
  ScanOptions,
} from "./api.ts";
import { ClusterBucket, type Encodings } from "./bucket.ts";
import { runRequest } from "./client-deps.ts";
import { parseEndpoints, withUrlOptions } from "./connection/endpoints.ts";
import type { LocalDatabase, Transport } from "./connection/transport.ts";
import {
  checkBucket,
  checkedBucketProperties,
  checkedCodec,
  checkedFlag,
  checkedKeyEncoding,
  checkedNewBucketProperties,
  checkedTimeout,
  checkOptions,
  copyOptions,
  resolveConnectOptions,
} from "./convert/input.ts";
import { CallDispatcher } from "./dispatch/call-dispatcher.ts";
import { OutageRetries } from "./dispatch/outage-retries.ts";
import { ResolvingCalls } from "./dispatch/resolving-calls.ts";
import { CommitWaits } from "./executor/commit-waits.ts";
import { ExecutorCalls } from "./executor/executor-calls.ts";
import { requireConsistent } from "./keys/consistent-check.ts";
import { bucketsWithData, exportEntries } from "./listings/scan.ts";
import { CallQueue, type CallSpec } from "./queue/call-queue.ts";
import {
  checkOutsideTransaction,
  refusalInFunction,
  rejectedInFunction,
} from "./queue/function-context.ts";
import { listingBytes } from "./queue/queue-memory.ts";
import { RerunQueues } from "./queue/rerun-queues.ts";
import { ConnectionPool } from "./routing/pool.ts";
import { keylessLane } from "./timing/lane.ts";
import type { UpdateDeps } from "./updates/update.ts";
import { ClientWatches } from "./watch/watch.ts";

type EncodingOptions = Partial<EncodingOption & KeyEncodingOption>;

/**
 * Connects through any of the endpoints and resolves once a node has sent the ring.
 * Waits for nodes that are starting. If all endpoints fail or the timeout passes, rejects with
 * NO_ENDPOINT or a handshake error such as AUTH_FAILED.
 */
export async function connect(
  endpoints: Endpoint | readonly Endpoint[],
  rawOptions: ConnectOptions & EncodingOptions = {},
): Promise<Client> {
  return openClient(endpoints, rawOptions);
}

/** Connects a client that retries each call until its timeout. Internal to kvctl. */
export function connectWithOutageRetries(
  endpoints: Endpoint,
  options: ConnectOptions,
  attemptMs: number,
): Promise<Client> {
  return openClient(endpoints, options, new OutageRetries(attemptMs));
}

/** Waits for the client's pending calls, and then for up to its timeout for further ones. */
export function waitForCalls(client: Client): Promise<void> {
  return ClusterClient.waitForCalls(client as unknown as ClusterClient);
}

/** Returns the newest ring that a node has sent to the client. */
export function ringOf(client: Client): RingState | undefined {
  return ClusterClient.ringOf(client as unknown as ClusterClient);
}

/** Passes each later call of the client, its buckets and its sessions to `check`, which may throw. */
export function checkCalls(client: Client, check: (spec: CallSpec) => void): void {
  ClusterClient.checkCalls(client as unknown as ClusterClient, check);
}

export async function openClient(
  endpoints: Endpoint | readonly Endpoint[],
  rawOptions: ConnectOptions & EncodingOptions,
  outageRetries?: OutageRetries,
  transport?: Transport,
): Promise<Client> {
  checkOptions("connect", rawOptions);
  const options = copyOptions(rawOptions);
  const encodings = checkedEncodings(options, { codec: viewCodec, keyEncoding: "view" });
  const client = new ClusterClient(
    // The endpoint of a local database only names it in messages.
    transport?.local ? [String(endpoints)] : parseEndpoints(endpoints),
    transport?.local ? options : withUrlOptions(endpoints, options),
    encodings,
    outageRetries,
    transport,
  );
  try {
    await client.ready(outageRetries !== undefined);
  } catch (error) {
    await client.close();
    throw error;
  }
  // The codec determines the value type at run time. The overloads of `Client` declare it.
  return client as unknown as Client;
}

/** How long `connect` waits for the requested data centre before accepting another. */
const dcWaitMs = 1_000;
/** The timers into which a local database divides the default timeout of its first connection. */
const readySteps = 50;

/** Implements `Client`: key operations on the default bucket, plus bucket and admin commands. */
class ClusterClient
  extends ClusterBucket
  implements Omit<Client, keyof Bucket | "bucket" | "session">
{
  readonly #encodings: Encodings;
  readonly #calls: CallDispatcher;
  readonly #pool: ConnectionPool;
  readonly #deps: UpdateDeps;
  readonly #local: LocalDatabase | undefined;
  readonly #hasDefaultTimeout: boolean;
  readonly #changeListeners = new Set<() => void>();

  constructor(
    endpoints: readonly string[],
    options: ConnectOptions,
    encodings: Encodings,
    outageRetries: OutageRetries | undefined,
    transport: Transport | undefined,
  ) {
    const timeoutMs = checkedTimeout(options.timeoutMs, deadlineMsDefault);
    const { requestsMax, hedge, ...poolOptions } = resolveConnectOptions(options);
    const local = transport?.local;
    const pool = new ConnectionPool({
      endpoints,
      ...poolOptions,
      transport,
      onChange: () => {
        calls.dispatchWaiting();
        for (const listener of this.#changeListeners) listener();
      },
    });
    const calls = new CallDispatcher({ connections: pool, hedge, outageRetries });
    const localNode = transport?.localNode;
    const hasNodeInThread = () => local !== undefined && localNode?.() !== undefined;
    const runner = new ResolvingCalls({ calls, ring: () => pool.ring, hasNodeInThread });
    const queue = new CallQueue(calls, { timeoutMs: options.timeoutMs, requestsMax });
    const newWaits = () => new CommitWaits(queue, calls.clock, (failure) => pool.explain(failure));
    const deps: UpdateDeps = {
      queue,
      clears: new Set(),
      calls: local?.runRequest
        ? {
            run: (request) =>
              local.runRequest!(() => runner.run(request), continuesView(request.command)),
          }
        : runner,
      timeoutMs,
      ring: () => pool.ring,
      executor: localNode && new ExecutorCalls(localNode, queue, newWaits()),
      hasNodeInThread,
      checkClock: () => pool.clock.check(),
      watches: new ClientWatches(pool, local),
      reruns: new RerunQueues(),
      wallTime: local?.wallTime,
    };
    super("", deps, encodings);
    this.#encodings = encodings;
    this.#calls = calls;
    this.#pool = pool;
    this.#deps = deps;
    this.#local = local;
    this.#hasDefaultTimeout = options.timeoutMs === undefined;
  }

  static checkCalls(client: ClusterClient, check: (spec: CallSpec) => void): void {
    client.#deps.queue.checkCall = check;
  }

  static ringOf(client: ClusterClient): RingState | undefined {
    return client.#pool.ring;
  }

  static async waitForCalls(client: ClusterClient): Promise<void> {
    const { queue, timeoutMs } = client.#deps;
    await queue.waitForCalls();
    const deadline = performance.now() + timeoutMs;
    // A listing requests its next page in a microtask.
    await new Promise((resolve) => setImmediate(resolve));
    while (!queue.isIdle && performance.now() < deadline) await sleep(1);
  }

  /** Waits for the ring, and for up to `dcWaitMs` for a node in the requested data centre. */
  ready(waitsForPausedNodes: boolean): Promise<void> {
    const startedAt = performance.now();
    return new Promise((resolve, reject) => {
      const settle = (error?: ClusterError): void => {
        clearTimeout(timer);
        clearTimeout(dcTimer);
        this.#changeListeners.delete(checkReady);
        if (error === undefined) resolve();
        else reject(error);
      };
      let isWaitingForDc = true;
      const checkReady = (): void => {
        const isDcReady = this.#pool.isDcReady || !isWaitingForDc;
        if (this.#pool.ring !== undefined && isDcReady) settle();
        else if (this.#pool.allEndpointsFailed && !mayBePaused()) settle(this.#connectError());
      };
      // A stopped node refuses the connection at once. With a paused node, the handshake times out.
      const mayBePaused = (): boolean =>
        waitsForPausedNodes &&
        performance.now() - startedAt > 0.9 * handshakeMsMax &&
        this.#pool.describeFailures()?.isPermanent !== true;
      // Each step counts once, however long this process is blocked or waits for a core in it.
      let stepsLeft = this.#local !== undefined && this.#hasDefaultTimeout ? readySteps : 1;
      const timer = setTimeout(() => {
        if (--stepsLeft > 0) timer.refresh();
        else settle(this.#connectError());
      }, this.#deps.timeoutMs / stepsLeft);
      const waitMs = Math.min(dcWaitMs, this.#deps.timeoutMs / 2);
      const dcTimer = setTimeout(() => {
        isWaitingForDc = false;
        checkReady();
      }, waitMs);
      this.#changeListeners.add(checkReady);
    });
  }

  bucket(name: string, options: BucketOptions & EncodingOptions = {}): ClusterBucket {
    checkBucket(name);
    checkOptions("bucket", options);
    const encodings = checkedEncodings(options, this.#encodings);
    if (!checkedFlag("consistent", options.consistent))
      return new ClusterBucket(name, this.#deps, encodings);
    const calls = requireConsistent(this.#deps, name, (timeoutMs) => this.buckets({ timeoutMs }));
    return new ClusterBucket(name, { ...this.#deps, calls }, encodings);
  }

  async createBucket(
    name: string,
    properties: NewBucketProperties = {},
    rawOptions: CreateBucketOptions = {},
  ): Promise<CreatedBucket> {
    checkBucket(name);
    const args = { ...checkedNewBucketProperties(properties), name };
    checkOptions("createBucket", rawOptions);
    const { onDegraded, ...options } = copyOptions(rawOptions);
    const { ring } = this.#pool;
    // A node that is cut off may still have a bucket that this client has seen dropped.
    const epoch = ring && !isBucketCreated(ring, args) ? ring.epoch : undefined;
    const reply = await this.admin("bucket-create", { ...args, epoch }, options);
    const { degraded = false } = reply as BucketCreationReply;
    if (degraded) onDegraded?.(name);
    return { degraded };
  }

  async setBucket(
    name: string,
    properties: BucketProperties,
    options?: CallOptions,
  ): Promise<void> {
    checkBucket(name);
    await this.admin("bucket-set", { ...checkedBucketProperties(properties), name }, options);
  }

  dropBucket(name: string, options: CallOptions = {}): Promise<DroppedBucket> {
    const refusal = refusalInFunction(this.#deps.queue, name, "dropBucket", true);
    return refusal ? rejectedInFunction(refusal) : this.#dropBucket(name, options);
  }

  async #dropBucket(name: string, options: CallOptions): Promise<DroppedBucket> {
    checkOptions("dropBucket", options);
    const bucket = this.bucket(name);
    const limits = { timeoutMs: options.timeoutMs, signal: options.signal };
    return dropBucket(this, { name, clear: () => bucket.clear(limits) }, limits);
  }

  buckets(options?: CallOptions): Promise<readonly BucketRecord[]> {
    return (
      this.#keylessMemory.sharedRejection() ??
      this.admin("bucket-list", {}, options).then(bucketsIn)
    );
  }

  exportEntries(options: ExportOptions = {}): AsyncIterable<ExportedEntry> & AsyncDisposable {
    const bucket = options?.allBuckets ? undefined : (options?.bucket ?? "");
    checkOutsideTransaction(this.#deps.queue, bucket, "exportEntries");
    return this.#keylessMemory.refusedIterator() ?? exportEntries(this.#deps, options);
  }

  bucketsWithData(options: Omit<ScanOptions, "limit"> = {}): Promise<string[]> {
    return this.#keylessMemory.run(listingBytes, () => bucketsWithData(this.#deps, options));
  }

  admin(name: string, args: object = {}, options: CallOptions = {}): Promise<unknown> {
    return this.#keylessMemory.sharedRejection() ?? this.#admin(name, args, options);
  }

  get #keylessMemory(): CallMemory {
    return this.#deps.queue.memoryOf(keylessLane);
  }

  async #admin(name: string, args: object, options: CallOptions): Promise<unknown> {
    checkOptions("admin", options);
    if (typeof name !== "string")
      throw invalidType(`command name must be a string, got ${typeof name}`);
    const text = encodeAdminArguments(args);
    if (text.length > valueBytesMax / 4) {
      throw invalidArgument(
        `arguments of "${name}" have ${text.length} characters; the limit is ${valueBytesMax / 4}`,
      );
    }
    const command = { kind: "admin", name, arguments: text, deadlineMs: 0 } as const;
    const { result } = await runRequest(this.#deps, { command }, options);
    if (result.kind !== "answer") throw unexpectedReplyError(result);
    try {
      return JSON.parse(result.json);
    } catch (cause) {
      throw new ClusterError("INTERNAL", `the node's reply to "${name}" is not JSON`, { cause });
    }
  }

  close(): Promise<void> {
    const refusal = refusalInFunction(this.#deps.queue, undefined, "close", true);
    return refusal ? rejectedInFunction(refusal) : this.#close();
  }

  async #close(): Promise<void> {
    this.#deps.watches.close();
    this.#deps.queue.close();
    this.#deps.executor?.waits.close();
    this.#calls.close();
    this.#pool.close();
    await this.#local?.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #connectError(): ClusterError {
    const { code = "NO_ENDPOINT", reason = "no node sent the ring" } =
      this.#pool.describeFailures() ?? {};
    const problem = code === "NO_ENDPOINT" ? "no node is reachable" : "connection rejected";
    const message = `${problem}: ${reason}`;
    const { timeoutMs } = this.#deps;
    return new ClusterError(code, this.#pool.explain({ code, message, applied: "no", timeoutMs }));
  }
}

function bucketsIn(answer: unknown): readonly BucketRecord[] {
  return (answer as { readonly buckets: readonly BucketRecord[] }).buckets;
}

function checkedEncodings(options: EncodingOptions, defaults: Encodings): Encodings {
  return {
    codec: checkedCodec(options.valueEncoding, defaults.codec),
    keyEncoding: checkedKeyEncoding(options.keyEncoding, defaults.keyEncoding),
  };
}

function encodeAdminArguments(args: object): string {
  if (typeof args !== "object")
    throw invalidType(`arguments must be an object, got ${typeof args}`);
  try {
    return JSON.stringify(args);
  } catch (error) {
    throw invalidType(`arguments cannot be encoded as JSON: ${messageOf(error)}`);
  }
}
