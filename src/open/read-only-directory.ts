/**
 * A read-only opener of a data directory. It connects to the holder if it can. Otherwise it runs a node
 * on a private view of the files, without the lock, so that a writer can start at any time. Before each
 * request it checks that view, and stops an outdated node. The client then connects again.
 */
import { rethrowLoadFailure } from "../../native-free-engine/base/lazy-package.ts";
import { clearInterval, setInterval } from "../../native-free-engine/base/real-timers.ts";
import type { LocalDatabase, Transport } from "../client/connection/transport.ts";
import { invalidArgument } from "../errors.ts";
import type { RingState } from "../model/ring/ring-state.ts";
import type { NodeConfig } from "../server/config/config.ts";
import type { NodeServer } from "../server/running-node.ts";
import type { OpenOptions } from "./api.ts";
import { SharedDirectory } from "./directory.ts";

/** Watches send no requests, so a timer also checks the view. */
const checkIntervalMs = 250;

export class ReadOnlyDirectory implements Transport, LocalDatabase {
  readonly local: LocalDatabase = this;
  #directory!: SharedDirectory;
  /** Undefined unless this opener has started a node since it last stopped one. */
  #view: { isOutdated(): boolean } | undefined;
  #startCount = 0;
  /** The running search for a node, or its stop. Never rejects. */
  #transition: Promise<unknown> | undefined;
  readonly #requests = new Set<Promise<unknown>>();
  /** True if a listing has read a further page since the last check of the timer. */
  #hasContinuedView = false;
  #timer: NodeJS.Timeout | undefined;

  static async open(
    path: string,
    settings: NonNullable<OpenOptions["node"]>,
    timeoutMs: number | undefined,
  ): Promise<ReadOnlyDirectory> {
    // Clients of such a port could write to the private view, and would lose those writes.
    for (const name of ["listen", "redis"] as const)
      if (settings[name] !== undefined)
        throw invalidArgument(`a read-only directory opens no port; omit node.${name} or readOnly`);
    const opener = new ReadOnlyDirectory();
    opener.#directory = await SharedDirectory.open(path, settings, timeoutMs, {
      startReader: (config) => opener.#startNode(config),
    });
    opener.#timer = setInterval(() => opener.#onTimer(), checkIntervalMs).unref();
    return opener;
  }

  readonly dial: Transport["dial"] = (options) => this.#directory.dial(options);

  prepare(ring: RingState | undefined): Promise<void> {
    return this.#track(this.#directory.prepare(ring));
  }

  get holderPid(): number | undefined {
    return this.#directory.holderPid;
  }

  get hasPrivateView(): boolean {
    return this.holderPid === undefined;
  }

  get startProgressAt(): number {
    return this.#directory.startProgressAt;
  }

  async runRequest<T>(send: () => Promise<T>, continuesView: boolean): Promise<T> {
    this.#hasContinuedView ||= continuesView;
    // A view that was opened after the request began is new enough. Another check could fail forever
    // beside a busy writer.
    const startCount = this.#startCount;
    for (;;) {
      if (startCount === this.#startCount && !continuesView) this.#stopIfOutdated();
      if (this.#transition === undefined) break;
      await this.#transition;
    }
    const reply = send();
    this.#requests.add(reply);
    return reply.finally(() => this.#requests.delete(reply));
  }

  close(): Promise<void> {
    clearInterval(this.#timer);
    return this.#directory.close();
  }

  async #startNode(config: NodeConfig): Promise<NodeServer> {
    this.#startCount += 1;
    this.#view = undefined;
    const { startReadOnlyNode } = await import("../server/server.ts").catch(rethrowLoadFailure);
    const { node, view } = await startReadOnlyNode(config);
    this.#view = view;
    return node;
  }

  /** A listing reads one instant, which it would lose with the node. */
  #onTimer(): void {
    if (!this.#hasContinuedView) this.#stopIfOutdated();
    this.#hasContinuedView = false;
  }

  #stopIfOutdated(): void {
    if (this.#transition !== undefined || !this.#view?.isOutdated()) return;
    void this.#track(this.#stopNode());
  }

  async #stopNode(): Promise<void> {
    // Otherwise each later request could stop the node before an earlier one has its reply.
    await Promise.allSettled(this.#requests);
    this.#view = undefined;
    await this.#directory.stopNode();
  }

  #track<T>(work: Promise<T>): Promise<T> {
    const transition = Promise.allSettled([this.#transition, work]).then(() => {
      if (this.#transition === transition) this.#transition = undefined;
    });
    this.#transition = transition;
    return work;
  }
}
