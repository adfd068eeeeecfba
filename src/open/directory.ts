/**
 * One opener of a data directory. It connects to the holder of the directory's lock, or else takes the
 * lock and runs the node. It decides again before each connection, so it can succeed a holder.
 */
import { once } from "node:events";
import { connect, type Socket as NetSocket } from "node:net";
import {
  clearInterval,
  performance,
  setInterval,
  setTimeout,
} from "../../native-free-engine/base/real-timers.ts";
import type { ClientState, LocalDatabase, Transport } from "../client/transport.ts";
import { currentMemberIds } from "../core/ring/ring-state.ts";
import {
  type HolderRecord,
  proveToHolder,
  readHolderRecord,
  socketPathOf,
} from "../directory-holder.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import type { NodeServer } from "../server/running-node.ts";
import { dialInProcess } from "../transport/pipe.ts";
import { type DialOptions, dial, type Socket } from "../transport/sockets.ts";
import { findDatabaseDirectory } from "../volumes.ts";
import type { OpenOptions } from "./api.ts";
import { onBeforeExit } from "./before-exit.ts";

const retryMs = 20;

export class SharedDirectory implements Transport, LocalDatabase {
  readonly local: LocalDatabase = this;
  readonly #path: string;
  readonly #settings: OpenOptions["node"];
  readonly #timeoutMs: number;
  #node: NodeServer | undefined;
  /** The other holder, and a connection that the next `dial` takes. */
  #holder: HolderRecord | undefined;
  #stream: NetSocket | undefined;
  #preparing: Promise<void> | undefined;
  #stopping: Promise<void> | undefined;
  #removeExitHandler: (() => void) | undefined;
  /** Set when the process has run out of work. */
  #isExiting = false;
  #isClosed = false;

  static async open(
    path: string,
    settings: OpenOptions["node"],
    timeoutMs: number,
  ): Promise<SharedDirectory> {
    const directory = new SharedDirectory(path, settings, timeoutMs);
    await keepingProcessAlive(directory.prepare());
    // A process that ends by itself first answers the requests of the other openers.
    directory.#removeExitHandler = onBeforeExit(() => {
      directory.#isExiting = true;
      directory.#stopInBackground();
    });
    return directory;
  }

  private constructor(path: string, settings: OpenOptions["node"], timeoutMs: number) {
    this.#path = path;
    this.#settings = settings;
    this.#timeoutMs = timeoutMs;
  }

  prepare(client?: ClientState): Promise<void> {
    this.#preparing ??= this.#findNode(client).finally(() => {
      this.#preparing = undefined;
    });
    return this.#preparing;
  }

  readonly dial = (options: DialOptions): Socket => {
    const named: DialOptions = {
      ...options,
      address: this.#path,
      // The holder may be changing, so every failure is worth another attempt.
      onClose: (reason) => options.onClose(reason, "NOT_READY"),
    };
    if (this.#node !== undefined) return dialInProcess(named, this.#node.admitLocalClient());
    const [holder, stream] = [this.#holder, this.#stream];
    if (holder === undefined || stream === undefined) throw new Error("the node has stopped");
    this.#stream = undefined;
    const { headers, verifyResponse } = proveToHolder(holder);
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

  describeHolder(): string | undefined {
    if (this.#node !== undefined || this.#holder === undefined) return undefined;
    return `process ${this.#holder.pid} holds ${this.#path}, and may be blocked or paused`;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#removeExitHandler?.();
    await keepingProcessAlive(this.#preparing?.catch(() => undefined));
    this.#stream?.destroy();
    await this.#stopNode();
  }

  async #findNode(client: ClientState | undefined): Promise<void> {
    await this.#stopping?.catch(() => undefined);
    // Otherwise two openers in an exiting process would succeed each other forever.
    while (this.#isExiting && !this.#isClosed && !client?.isWaiting()) await pause();
    this.#isExiting = false;
    const deadline = performance.now() + this.#timeoutMs;
    while (this.#node === undefined && !this.#stream?.writable) {
      if (this.#isClosed) throw new ClusterError("CLOSED", "the database was closed");
      if (await this.#connectToHolder()) return;
      // Even a refused start takes the lock, which could make the member's own restart fail.
      const ring = client?.ring();
      if (ring !== undefined && currentMemberIds(ring).length > 1)
        throw new ClusterError("NOT_READY", `the cluster member in ${this.#path} has stopped`);
      try {
        await this.#startNode();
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
      const stream = connect({ path }).on("error", () => {});
      await once(stream, "connect").finally(release);
      [this.#holder, this.#stream] = [holder, stream.unref()];
      return true;
    } catch {
      return false;
    }
  }

  async #startNode(): Promise<void> {
    const { startLocalNode } = await import("../server/server.ts");
    const config = { ...this.#settings, data: this.#path };
    const node = await startLocalNode(config, { kind: "directory" });
    [this.#node, this.#stopping] = [node, undefined];
    void node.died.then(() => node === this.#node && this.#stopInBackground());
  }

  /** `close` reports a failure, unless a later start has succeeded. */
  #stopInBackground(): void {
    this.#stopNode().catch(() => undefined);
  }

  async #stopNode(): Promise<void> {
    if (this.#node !== undefined) {
      this.#stopping = keepingProcessAlive(this.#node.close());
      this.#node = undefined;
    }
    await this.#stopping;
  }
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
