/**
 * Sends the transactions of one connection to their keys' leaders. Each key has one update in
 * flight, which keeps its commands in order through retries. The commands that wait meanwhile go
 * into the next update together. They also wait for a transaction over several keys.
 */
import { assert } from "../../../native-free-engine/base/assert.ts";
import {
  performance,
  queueMicrotask,
  setImmediate,
  setTimeout,
} from "../../../native-free-engine/base/real-timers.ts";
import { toBytes } from "../../core/base/binary.ts";
import { type Failed, failed, isTransient } from "../../core/base/failure.ts";
import { type Key, keyOf } from "../../core/base/key.ts";
import { deadlineMsDefault, deadlineMsMin } from "../../core/base/limits.ts";
import type { Result, ResultOf } from "../../core/commands.ts";
import { isScript } from "../../core/redis/run.ts";
import type {
  Argv,
  RedisUpdate,
  Transaction,
  TransactionReplies,
} from "../../core/updates/redis-update.ts";
import type { Caller } from "../auth/authorization.ts";
import { Operations, type RedisKeys } from "../requests/operations.ts";
import type { RequestService } from "../requests/request-service.ts";
import { failureError } from "./failures.ts";

/** What an update needs to know about the connection. */
export interface PipelineSession extends Pick<RedisUpdate, "resp" | "channelPrefixes"> {
  readonly caller: Caller;
  readonly closedAt: number | undefined;
  /** Set to start no further command. */
  isEnding: boolean;
  prefixesIn(bucket: string): readonly string[];
}

/** The distinct keys that one transaction locks. */
export interface LockedKeys {
  readonly bucket: string;
  readonly keys: Argv;
}

interface Entry {
  /** Undefined to read the key's revision. */
  readonly transaction: Transaction | undefined;
  readonly isReadOnly: boolean;
  readonly bytes: number;
  /** The earliest time at which the command may have reached this node's socket. */
  readonly arrivedAt: number;
  readonly deadlineAt: number;
  resolve(replies: TransactionReplies): void;
  reject(error: Error): void;
}

interface PipelinedKey {
  readonly name: string;
  readonly key: Key;
  /** Set if the queue holds only a transaction over these keys. It is then not in the map of queues. */
  readonly several?: RedisKeys;
  readonly entries: Entry[];
  lastFailure: Failed | undefined;
}

const transactionsPerUpdateMax = 128;
const updateBytesTarget = 256 << 10;
const retryMs = 25;
/** A transaction waits for the connection's earlier commands if more keys would be in flight. */
const keysInFlightMax = 256;
/**
 * A leader refuses a write that has waited longer, as for an election or in the socket of a paused
 * node. The write is then repeated only if its client is still connected.
 */
const startWithinMsMax = 500;
/** A client that closes this soon after a command has not timed out. It may still read the reply. */
const halfCloseMsMax = 100;

export class KeyPipeline {
  readonly #requests: RequestService;
  readonly #session: PipelineSession;
  readonly #queues = new Map<string, PipelinedKey>();
  #unsent: PipelinedKey[] = [];

  constructor(requests: RequestService, session: PipelineSession) {
    this.#requests = requests;
    this.#session = session;
  }

  /** Rejects with a `ReplyError` if the cluster fails. */
  run(bucket: string, key: string, transaction: Transaction | undefined, isReadOnly: boolean) {
    let queue = this.#queues.get(`${bucket} ${key}`);
    if (queue === undefined) {
      queue = this.#addQueue(bucket, key);
      this.#schedule(queue);
    }
    return this.#addEntry(queue, transaction, isReadOnly);
  }

  /** Whether a transaction over the keys can start before the connection's earlier commands end. */
  isFree({ bucket, keys }: LockedKeys): boolean {
    const queues = this.#queues;
    if (queues.size + keys.length > keysInFlightMax) return false;
    return !keys.some((key) => queues.has(`${bucket} ${key}`));
  }

  /**
   * Like `run`, over distinct keys that have no command in flight. `watched` has the revisions that
   * some of them must still have.
   */
  runAtomic(
    locked: LockedKeys,
    commands: Transaction["commands"],
    watched: ReadonlyMap<string, string> | undefined,
    isReadOnly: boolean,
  ): Promise<TransactionReplies> {
    const { bucket, keys } = locked;
    assert(this.isFree(locked), "a transaction starts after the earlier commands on its keys");
    const held = keys.map((key) => this.#addQueue(bucket, key));
    const revisions = keys.map((key) => watched?.get(key));
    const several = { keys: held.map(({ key }) => key), revisions };
    const queue: PipelinedKey = { ...held[0]!, name: "", several, entries: [] };
    this.#schedule(queue);
    return this.#addEntry(queue, { commands, revision: undefined }, isReadOnly).finally(() => {
      for (const one of held) {
        // If the client has given up on the transaction, it has given up on these commands too.
        one.lastFailure = queue.lastFailure;
        this.#continue(one);
      }
    });
  }

  #addQueue(bucket: string, key: string): PipelinedKey {
    const name = `${bucket} ${key}`;
    const queue = { name, key: keyOf(bucket, toBytes(key)), entries: [], lastFailure: undefined };
    this.#queues.set(name, queue);
    return queue;
  }

  #addEntry({ entries }: PipelinedKey, transaction: Transaction | undefined, isReadOnly: boolean) {
    const bytes = transaction === undefined ? 0 : bytesOf(transaction.commands);
    const now = performance.now();
    const [arrivedAt, deadlineAt] = [now - this.#requests.backlogAgeMs(), now + deadlineMsDefault];
    return new Promise<TransactionReplies>((resolve, reject) => {
      entries.push({ transaction, isReadOnly, bytes, arrivedAt, deadlineAt, resolve, reject });
    });
  }

  /** Returns the token with which a later transaction can require that the key is unchanged. */
  async readRevision(bucket: string, key: string): Promise<string> {
    return (await this.run(bucket, key, undefined, true))![0]!;
  }

  /** Waits for the rest of the input that has arrived, which may have more commands for the key. */
  #schedule(queue: PipelinedKey): void {
    if (this.#unsent.push(queue) > 1) return;
    const sendAll = (): void => {
      const queues = this.#unsent;
      this.#unsent = [];
      for (const one of queues) this.#send(one);
    };
    // After a pause, a close may be queued behind the command. It is read one event-loop turn later.
    if (this.#requests.backlogAgeMs() > 0) setImmediate(() => setImmediate(sendAll));
    else queueMicrotask(sendAll);
  }

  #send(queue: PipelinedKey): void {
    const { key, entries } = queue;
    const now = performance.now();
    if (queue.lastFailure !== undefined && this.#hasGivenUp(entries[0]!, queue.lastFailure)) {
      this.#session.isEnding = true;
      for (const entry of entries.splice(0)) entry.reject(failureError(queue.lastFailure));
    }
    while (entries.length > 0 && entries[0]!.deadlineAt - now < 2 * deadlineMsMin)
      entries.shift()!.reject(failureError(queue.lastFailure ?? queueTimeout));
    if (entries.length === 0) {
      this.#queues.delete(queue.name);
      return;
    }
    const sent = entries.slice(0, countForUpdate(entries));
    const { caller, resp, closedAt } = this.#session;
    const hasScript = sent.some(({ transaction }) => transaction?.commands.some(isScript));
    const update: RedisUpdate = {
      kind: "redis",
      transactions: sent[0]!.transaction ? sent.map(({ transaction }) => transaction!) : [],
      resp,
      isReadOnly: sent.every(({ isReadOnly }) => isReadOnly),
      prefixes: this.#session.prefixesIn(key.bucket),
      channelPrefixes: hasScript ? this.#session.channelPrefixes : undefined,
    };
    const timeoutMs = sent[0]!.deadlineAt - now;
    // A repeat has no such limit, so that a write on a busy key does not starve.
    const isRepeat = queue.lastFailure?.retry === "repeat";
    new Operations(this.#requests, caller).runRedis(
      queue.several ?? key,
      update,
      {
        timeoutMs,
        startWithinMs: isRepeat ? timeoutMs : startWithinMsMax,
        hasCallerClosed: closedAt !== undefined,
      },
      (result) => this.#onResult(queue, sent, update, result),
    );
  }

  #onResult(
    queue: PipelinedKey,
    sent: readonly Entry[],
    update: RedisUpdate,
    result: Result,
  ): void {
    if (result.kind === "failed" && this.#mayRetry(update, result)) {
      queue.lastFailure = { ...result, applied: "no" };
      setTimeout(() => this.#send(queue), Math.max(retryMs, result.retryAfterMs));
      return;
    }
    queue.lastFailure = undefined;
    if (result.kind === "failed")
      for (const entry of queue.entries.splice(0, sent.length)) entry.reject(failureError(result));
    else {
      const { replies = [], version = "" } = result as ResultOf<"stored">;
      const all = update.transactions.length === 0 ? [[version]] : replies;
      for (const [i, entry] of queue.entries.splice(0, all.length).entries()) entry.resolve(all[i]);
    }
    this.#continue(queue);
  }

  #continue(queue: PipelinedKey): void {
    if (queue.entries.length === 0) this.#queues.delete(queue.name);
    else this.#schedule(queue);
  }

  /** A client that has timed out closes its connection, and sends the command again on a new one. */
  #hasGivenUp({ arrivedAt }: Entry, failure: Failed): boolean {
    const { closedAt } = this.#session;
    if (closedAt === undefined) return false;
    return failure.retry !== "repeat" || closedAt - arrivedAt > halfCloseMsMax;
  }

  /** A command waits for a new leader until its deadline, but a write is never sent twice. */
  #mayRetry({ isReadOnly }: RedisUpdate, failure: Failed): boolean {
    const { code, applied } = failure;
    // A stopping node waits for no new leader, but a late refusal comes from one that works.
    if (this.#requests.isDraining && failure.retry !== "repeat") return false;
    const maySucceed = isTransient(failure) || code === "QUORUM_UNAVAILABLE";
    return maySucceed && (isReadOnly || applied === "no");
  }
}

const queueTimeout = failed(
  "OVERLOADED",
  `the command waited ${deadlineMsDefault} ms for earlier commands on its key`,
);

export function bytesOf(commands: Transaction["commands"]): number {
  let bytes = 0;
  for (const argv of commands) for (const { length } of argv) bytes += length + 16;
  return bytes;
}

/** A request for the revision has an update of its own. */
function countForUpdate(entries: readonly Entry[]): number {
  let [count, bytes] = [0, 0];
  for (const entry of entries) {
    bytes += entry.bytes;
    if (!entry.transaction || bytes > updateBytesTarget || count === transactionsPerUpdateMax)
      break;
    count += 1;
  }
  return Math.max(1, count);
}
