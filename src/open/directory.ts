/**
 * One opener of a data directory. It connects to the holder of the directory's lock, or else takes the
 * lock and runs the node. It decides again before each connection, so it can succeed a holder.
 */
import { once } from "node:events";
import type { Socket as NetSocket } from "node:net";
import { withAbsolutePaths } from "../../native-free-engine/base/absolute-path.ts";
import {
  clearInterval,
  performance,
  setInterval,
  setTimeout,
} from "../../native-free-engine/base/real-timers.ts";
import type { DirectReader, LocalDatabase, Transport } from "../client/transport.ts";
import { currentMemberIds, type RingState } from "../core/ring/ring-state.ts";
import {
  type HolderRecord,
  hasDatabase,
  otherOwnerOf,
  readHolderRecord,
  socketPathOf,
} from "../directory-holder.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import { pathSettings } from "../node-settings.ts";
import type { NodeConfig } from "../server/config/config.ts";
import type { NodeServer } from "../server/running-node.ts";
import { proveToHolder } from "../transport/holder-proof.ts";
import { LocalStream } from "../transport/local-stream.ts";
import { dialInProcess } from "../transport/pipe.ts";
import { type DialOptions, dial, type Socket } from "../transport/sockets.ts";
import { findDatabaseDirectory } from "../volumes.ts";
import type { OpenOptions } from "./api.ts";
import { onBeforeExit } from "./before-exit.ts";

const retryMs = 20;

type StartNode = (config: NodeConfig) => Promise<NodeServer>;

export class SharedDirectory implements Transport, LocalDatabase {
  readonly local: LocalDatabase = this;
  readonly #path: string;
  readonly #config: NodeConfig;
  readonly #timeoutMs: number;
  /** Starts a node that writes no file. */
  #startReader: StartNode | undefined;
  #node: NodeServer | undefined;
  /** The other holder, and a connection that the next `dial` takes. */
  #holder: HolderRecord | undefined;
  #stream: NetSocket | undefined;
  #preparing: Promise<void> | undefined;
  #stopping: Promise<void> | undefined;
  #removeExitHandler: (() => void) | undefined;
  #isClosed = false;

  static async open(
    path: string,
    settings: OpenOptions["node"],
    timeoutMs: number,
    startReader?: StartNode,
  ): Promise<SharedDirectory> {
    const config = withAbsolutePaths<NodeConfig>({ ...settings, data: path }, pathSettings);
    // An opener that does not run the node yet must not learn of an invalid setting at a takeover.
    if (Object.keys(config).length > 1)
      await (await import("../server/server.ts")).checkLocalConfig(config);
    const directory = new SharedDirectory(config, timeoutMs);
    directory.#startReader = startReader;
    await keepingProcessAlive(directory.prepare(undefined));
    // A process that ends by itself first answers the requests of the other openers.
    directory.#removeExitHandler = onBeforeExit(() => directory.#stopInBackground());
    return directory;
  }

  private constructor(config: NodeConfig, timeoutMs: number) {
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
      // The holder may be changing, so every failure is worth another attempt.
      onClose: (reason) => options.onClose(reason, "NOT_READY"),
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

  readonly directReader = (): DirectReader | undefined => this.#node?.directReads;

  describeHolder(): string | undefined {
    if (this.#node !== undefined || this.#holder === undefined) return undefined;
    return `process ${this.#holder.pid} holds ${this.#path}, and may be blocked or paused`;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#removeExitHandler?.();
    await keepingProcessAlive(this.#preparing?.catch(() => undefined));
    this.#stream?.destroy();
    await this.stopNode();
  }

  async #findNode(ring: RingState | undefined): Promise<void> {
    await this.#stopping?.catch(() => undefined);
    const deadline = performance.now() + this.#timeoutMs;
    while (this.#node === undefined && !this.#stream?.writable) {
      if (this.#isClosed) throw new ClusterError("CLOSED", "the database was closed");
      if (await this.#connectToHolder()) return;
      this.#checkMayStart(ring);
      try {
        await this.#startNode(ring);
      } catch (error) {
        if (!isClusterError(error, "DATA_DIR_LOCKED") || performance.now() > deadline) throw error;
        await pause();
      }
    }
  }

  async #connectToHolder(): Promise<boolean> {
    const directory = findDatabaseDirectory(this.#path);
    const holder = readHolderRecord(directory);
    this.#holder = undefined;
    if (holder === undefined) return false;
    try {
      const { path, release } = socketPathOf(directory, holder.socket);
      const stream = new LocalStream().connect({ path }).on("error", () => {});
      await once(stream, "connect").finally(release);
      [this.#holder, this.#stream] = [holder, stream.unref()];
      return true;
    } catch {
      return false;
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
    const { startLocalNode } = await import("../server/server.ts");
    const node = await (this.#startReader?.(this.#config) ??
      startLocalNode(this.#config, { kind: "directory" }));
    if (ring !== undefined && node.clusterId !== ring.clusterId) {
      await node.close();
      throw replacedError();
    }
    [this.#node, this.#stopping] = [node, undefined];
    void node.died.then(() => node === this.#node && this.#stopInBackground());
  }

  /** `close` reports a failure, unless a later start has succeeded. */
  #stopInBackground(): void {
    this.stopNode().catch(() => undefined);
  }

  async stopNode(): Promise<void> {
    if (this.#node !== undefined) {
      this.#stopping = keepingProcessAlive(this.#node.close());
      this.#node = undefined;
    }
    await this.#stopping;
  }
}

function replacedError(): ClusterError {
  return new ClusterError(
    "DATA_DIR_INVALID",
    "the database was deleted or replaced; open it again",
  );
}

/** Does not keep the process alive. */
function pause(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, retryMs * (0.5 + Math.random())).unref());
}

async function keepingProcessAlive(work: Promise<void> | undefined): Promise<void> {
  const timer = setInterval(() => {}, 60_000);
  try {
    await work;
  } finally {
    clearInterval(timer);
  }
}
