/**
 * One opener of a data directory. It connects to the holder of the directory's lock, or else takes the
 * lock and runs the node. It decides again before each connection, so it can succeed a holder.
 */

import { once } from "node:events";
import type { Socket as NetSocket } from "node:net";
import { withAbsolutePaths } from "../../native-free-engine/base/absolute-path.ts";
import { preloadSoon, rethrowLoadFailure } from "../../native-free-engine/base/lazy-package.ts";
import {
  clearInterval,
  dateNow,
  performance,
  setInterval,
  setTimeout,
} from "../../native-free-engine/base/real-timers.ts";
import { warnOnce } from "../../native-free-engine/base/warnings.ts";
import { hasNamedPipes } from "../../native-free-engine/env/platform.ts";
import { isEngineError } from "../../native-free-engine/errors.ts";
import type { LocalDatabase, LocalNode, Transport } from "../client/connection/transport.ts";
import { replacedDatabaseMessage } from "../client/routing/local-errors.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import {
  type HolderRecord,
  hasDatabase,
  holderRecordError,
  lockFileOf,
  otherOwnerOf,
  readHolderRecord,
  socketPathOf,
  touchLockFile,
} from "../files/directory-holder.ts";
import { accessOfOthers, findDatabaseDirectory, isWritable } from "../files/volumes.ts";
import { deadlineMsDefault } from "../model/base/limits.ts";
import { releaseVersion } from "../model/base/protocol-version.ts";
import { currentMemberIds, type RingState } from "../model/ring/ring-state.ts";
import type { NodeConfig } from "../server/config/config.ts";
import type { NodeServer } from "../server/running-node.ts";
import { pathSettings } from "../settings/node-settings.ts";
import { proveToHolder } from "../transport/holder-proof.ts";
import { LocalStream } from "../transport/local-stream.ts";
import { dialInProcess } from "../transport/pipe.ts";
import { type DialOptions, dial, type Socket } from "../transport/sockets.ts";
import type { OpenOptions } from "./api.ts";
import { onProcessEvent } from "./before-exit.ts";
import { isBlockedParent } from "./blocked-parent.ts";

const retryMsMin = 20;
/** Frequent attempts of many openers would take the CPU time that a starting holder needs. */
const retryMsMax = 250;
const heartbeatMs = 250;
/** A stale record of another user is denied too, until the next holder has replaced it. */
const deniedWaitMs = 500;

type StartNode = (config: NodeConfig) => Promise<NodeServer>;

interface StartOptions {
  readonly startReader?: StartNode;
  readonly keepsProtocol?: boolean | undefined;
  /** A consistent bucket that a new database has from the start. */
  readonly firstBucket?: string | undefined;
}

export class SharedDirectory implements Transport, LocalDatabase {
  readonly local: LocalDatabase = this;
  readonly #path: string;
  readonly #config: NodeConfig;
  /** Undefined for the default timeout, which restarts while a holder is starting. */
  readonly #timeoutMs: number | undefined;
  /** Starts a node that writes no file. */
  #startReader: StartNode | undefined;
  #nodeOptions: Omit<StartOptions, "startReader"> = {};
  #node: NodeServer | undefined;
  /** The other holder, and a connection that the next `dial` takes. */
  #holder: HolderRecord | undefined;
  #stream: NetSocket | undefined;
  /** Why the last attempt to connect to a holder failed. */
  #connectError: NodeJS.ErrnoException | undefined;
  #lockStamp: string | undefined;
  startProgressAt = Number.NEGATIVE_INFINITY;
  #preparing: Promise<void> | undefined;
  #stopping: Promise<void> | undefined;
  #cleanups: (() => void)[] = [];
  #isClosed = false;
  /** Whether a node that stopped in the background has lost acknowledged writes. */
  #hasLostWrites = false;

  static async open(
    path: string,
    settings: OpenOptions["node"],
    timeoutMs: number | undefined,
    { startReader, ...nodeOptions }: StartOptions,
  ): Promise<SharedDirectory> {
    const config = withAbsolutePaths<NodeConfig>({ ...settings, data: path }, pathSettings);
    // An opener that does not run the node yet must not learn of an invalid setting at a takeover.
    if (Object.keys(config).length > 1) await (await loadServer()).checkLocalConfig(config);
    const directory = new SharedDirectory(config, timeoutMs);
    directory.#startReader = startReader;
    directory.#nodeOptions = nodeOptions;
    await keepingProcessAlive(directory.prepare(undefined));
    directory.#cleanups = [
      // A process that ends by itself first answers the requests of the other openers.
      onProcessEvent("beforeExit", () => directory.#stopInBackground()),
      onProcessEvent("exit", () => startReader || directory.#node?.removeSocketsAtExit()),
      // A program that never calls `close` has no call that could report the lost writes.
      onProcessEvent("exit", () => {
        if (directory.#hasLostWrites) process.exitCode ??= 1;
      }),
      // A takeover needs the code of the node.
      preloadSoon(loadServer),
    ];
    return directory;
  }

  private constructor(config: NodeConfig, timeoutMs: number | undefined) {
    this.#path = config.data;
    this.#config = config;
    this.#timeoutMs = timeoutMs;
  }

  prepare(ring: RingState | undefined): Promise<void> {
    this.#preparing ??= this.#findNode(ring).finally(() => {
      this.#preparing = undefined;
    });
    return this.#preparing;
  }

  readonly dial = (options: DialOptions): Socket => {
    const named: DialOptions = {
      ...options,
      onClose: (reason, code, details) => {
        if (code === "PROTOCOL_UNSUPPORTED") options.onClose(this.#describeOtherRelease(), code);
        // The holder may be changing, so any other failure is worth another attempt, unless it cannot share.
        else options.onClose(reason, code === "DATA_DIR_LOCKED" ? code : "NOT_READY", details);
      },
    };
    if (this.#node !== undefined) return dialInProcess(named, this.#node.admitLocalClient());
    const [holder, stream] = [this.#holder, this.#stream];
    if (holder === undefined || stream === undefined) throw new Error("the node has stopped");
    this.#stream = undefined;
    const { headers, verifyResponse } = proveToHolder(holder.secret);
    const socket = dial({
      ...named,
      headers,
      localStream: stream,
      onOpen: (response) =>
        verifyResponse(response) ? named.onOpen(response) : socket.terminate(),
      onMessage: (bytes) => stream.destroyed || named.onMessage(bytes),
    });
    return socket;
  };

  readonly localNode = (): LocalNode | undefined => this.#node?.inProcessCalls;

  get holderPid(): number | undefined {
    return this.#node === undefined ? this.#holder?.pid : undefined;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const cleanUp of this.#cleanups) cleanUp();
    await keepingProcessAlive(this.#preparing?.catch(() => undefined));
    this.#stream?.destroy();
    await this.stopNode().catch((cause: unknown) => {
      if (!isEngineError(cause, "LOG_FAILED")) throw cause;
      throw new ClusterError("LOG_FAILED", cause.message, { cause });
    });
  }

  #describeOtherRelease(): string {
    const problem = `process ${this.holderPid} holds ${this.#path}, and its release of Everwrite cannot share it with ${releaseVersion}`;
    return `${problem}; stop every process that has the directory open, upgrade them, and then start them`;
  }

  async #findNode(ring: RingState | undefined): Promise<void> {
    await this.#stopping?.catch(() => undefined);
    const startedAt = performance.now();
    let locked: ClusterError | undefined;
    while (this.#node === undefined && !this.#stream?.writable) {
      if (this.#isClosed) throw new ClusterError("CLOSED", "the database was closed");
      if (await this.#connectToHolder(ring === undefined)) return;
      if (locked !== undefined) this.#checkMayWait(locked, startedAt);
      this.#checkMayStart(ring);
      try {
        await this.#startNode(ring);
      } catch (error) {
        if (!isClusterError(error, "DATA_DIR_LOCKED")) throw error;
        locked = error;
        await pause(Math.min(retryMsMax, retryMsMin + (performance.now() - startedAt) / 10));
      }
    }
  }

  /** Throws if the holder of the lock is not going to accept a connection in time. */
  #checkMayWait(locked: ClusterError, startedAt: number): void {
    const cause = this.#connectError;
    if (cause?.code === "ERR_ACCESS_DENIED" && cause.syscall === "connect") {
      const problem = `another process holds ${this.#path}, and Node's permission model forbids the connection to it`;
      throw new ClusterError("NO_ENDPOINT", `${problem}; run Node with --allow-net`, { cause });
    }
    const now = performance.now();
    const lock = lockFileOf(findDatabaseDirectory(this.#path));
    if (lock !== undefined && lock.stamp !== this.#lockStamp) this.startProgressAt = now;
    this.#lockStamp = lock?.stamp;
    const isDenied = cause?.code === "EACCES" && lock?.uid !== process.geteuid?.();
    const deadline =
      this.#timeoutMs === undefined
        ? Math.max(startedAt, this.startProgressAt) + deadlineMsDefault
        : startedAt + this.#timeoutMs;
    if (now <= deadline && !(isDenied && now > startedAt + deniedWaitMs)) return;
    const problem = cause
      ? `cannot connect to it (${cause.message})`
      : "it does not share the directory yet, or uses openEngine";
    const remedy = isDenied ? "run as the same user" : "retry, or restart that process";
    throw new ClusterError(locked.code, `${locked.message}; ${problem}; ${remedy}`, {
      cause: cause ?? locked.cause,
    });
  }

  async #connectToHolder(isFirst: boolean): Promise<boolean> {
    const directory = findDatabaseDirectory(this.#path);
    const holder = readHolderRecord(directory);
    this.#holder = undefined;
    if (holder === undefined) {
      this.#connectError = holderRecordError(directory);
      return false;
    }
    if (this.#startReader === undefined) await this.#checkPermissions(directory);
    // A reader accepts any mode and changes none. It reads the files instead of trusting the record.
    else if (accessOfOthers(directory) === "control") return false;
    const connect = (): Promise<NetSocket> => connectTo(directory, holder);
    try {
      this.#stream = await connect();
    } catch (error) {
      this.#connectError = error as NodeJS.ErrnoException;
      return false;
    }
    this.#holder = holder;
    if (!isFirst || !(await isBlockedParent(holder.pid, connect))) return true;
    this.#stream.destroy();
    this.#holder = undefined;
    if (this.#startReader !== undefined) return false;
    const problem = `process ${holder.pid} holds ${this.#path}, and cannot answer while it waits for this child process`;
    const remedy =
      "use exec or spawn instead of execSync or spawnSync, or close the database first";
    throw new ClusterError("NO_ENDPOINT", `${problem}; ${remedy}`);
  }

  /** Whoever can write the holder's record receives this opener's calls. */
  async #checkPermissions(directory: string): Promise<void> {
    const access = accessOfOthers(directory);
    if (access === "control")
      (
        await import("../server/storage/private-directory.ts").catch(rethrowLoadFailure)
      ).prepareDirectory(this.#path);
    else if (access === "read" && isWritable(directory)) {
      const problem = `other users can read the database in ${directory}, and its next start may fail`;
      warnOnce("EVERWRITE_DIRECTORY_MODE", `${problem}; run "chmod 700 ${directory}"`);
    }
  }

  #checkMayStart(ring: RingState | undefined): void {
    // Even a refused start takes the lock, which could make the member's own restart fail.
    if (ring !== undefined && currentMemberIds(ring).length > 1)
      throw new ClusterError("NOT_READY", "its node, a member of a larger cluster, has stopped");
    const directory = findDatabaseDirectory(this.#path);
    if (ring !== undefined && !hasDatabase(directory)) throw replacedError();
    const owner = otherOwnerOf(directory);
    if (owner === undefined || this.#startReader) return;
    const problem = `${directory} belongs to user ${owner}, who could not use the files that root writes`;
    throw new ClusterError(
      "DATA_DIR_INVALID",
      `${problem}; run as that user, or while it has the database open`,
    );
  }

  async #startNode(ring: RingState | undefined): Promise<void> {
    const { startLocalNode } = await loadServer();
    const stopHeartbeat = this.#startHeartbeat();
    const starting =
      this.#startReader?.(this.#config) ??
      startLocalNode(this.#config, { kind: "directory", ...this.#nodeOptions });
    const node = await starting.finally(stopHeartbeat);
    this.startProgressAt = performance.now();
    if (ring !== undefined && node.clusterId !== ring.clusterId) {
      await node.close();
      throw replacedError();
    }
    [this.#node, this.#stopping] = [node, undefined];
    this.#hasLostWrites = false;
    void node.died.then(() => node === this.#node && this.#stopInBackground());
  }

  /** Shows the other openers that this one is starting the node. Returns a function that stops it. */
  #startHeartbeat(): () => void {
    const sinceMs = dateNow();
    const timer = setInterval(() => {
      if (touchLockFile(findDatabaseDirectory(this.#path), sinceMs))
        this.startProgressAt = performance.now();
    }, heartbeatMs).unref();
    return () => clearInterval(timer);
  }

  /**
   * `close` reports a failure, unless a later start has succeeded. Lost writes are also printed at
   * once, because the program may never call `close`.
   */
  #stopInBackground(): void {
    if (this.#node === undefined) return;
    this.stopNode().catch((error: unknown) => {
      if (this.#isClosed || !isEngineError(error, "LOG_FAILED")) return;
      this.#hasLostWrites = true;
      process.emitWarning(error);
    });
  }

  async stopNode(): Promise<void> {
    if (this.#node !== undefined) {
      this.#stopping = keepingProcessAlive(this.#node.close());
      this.#node = undefined;
    }
    await this.#stopping;
  }
}

function loadServer(): Promise<typeof import("../server/server.ts")> {
  return import("../server/server.ts").catch(rethrowLoadFailure);
}

async function connectTo(directory: string, { socket }: HolderRecord): Promise<NetSocket> {
  const { path, release } = socketPathOf(directory, socket);
  const stream = new LocalStream(!hasNamedPipes()).connect({ path }).on("error", () => {});
  await once(stream, "connect").finally(release);
  return stream.unref();
}

function replacedError(): ClusterError {
  return new ClusterError("DATA_DIR_INVALID", replacedDatabaseMessage);
}

/** Does not keep the process alive. */
function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms * (0.5 + Math.random())).unref());
}

async function keepingProcessAlive(work: Promise<void> | undefined): Promise<void> {
  const timer = setInterval(() => {}, 60_000);
  try {
    await work;
  } finally {
    clearInterval(timer);
  }
}
