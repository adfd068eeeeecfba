/**
 * A restartable `kvctl serve` process. Its output goes to a log file. Unexpected exits, logged
 * internal errors and stack traces are recorded as violations.
 */
import type { ChildProcess } from "node:child_process";
import { createWriteStream, type WriteStream } from "node:fs";
import type { HostId } from "../../bench/cluster/injection/links.ts";
import type { SlowSyncs } from "../../bench/cluster/injection/slow-syncs.ts";
import { spawnKvctl } from "../support/kvctl-process.mjs";

export interface NodeProcessOptions {
  readonly hostId: HostId;
  readonly directory: string;
  readonly syncs: SlowSyncs;
  readonly logFile: string;
  readonly kvctl: string;
  /** The command that enters the node's network namespace, if it has one. */
  readonly prefix: readonly string[];
  /** Arguments of `serve`, except --join. */
  readonly flags: readonly string[];
}

/** A condition under which a node may exit or fail to start. */
export type ExitCause = "disk" | "descriptors" | "joining" | "leaving";

type State = "down" | "up" | "paused" | "gone";

const bugPattern = /core\.failed|node\.damage|Unhandled|Uncaught|AssertionError|^\s+at .+:\d+:\d+/;
const allowedErrorCodes: Readonly<Record<ExitCause, RegExp>> = {
  disk: /^(LOG_FAILED|IO|DISK_FULL|WORKER|CLOSED)$/,
  descriptors: /^(LOG_FAILED|IO|RESOURCE_EXHAUSTED|WORKER|CLOSED)$/,
  joining: /^((SEED|QUORUM)_UN[A-Z]+|NOT_READY|OVERLOADED|NODE_[A-Z_]+|TLS_FAILED)$/,
  leaving: /^(IDENTITY_MISMATCH)$/,
};

export class NodeProcess {
  readonly hostId: HostId;
  readonly directory: string;
  readonly syncs: SlowSyncs;
  readonly violations: string[] = [];
  /** Descriptions of the process exits that were expected because of an injected fault. */
  readonly expectedExits: string[] = [];
  /** The node ID that the process prints on stdout when it is ready. */
  id: number | undefined;
  state: State = "down";
  wasWiped = false;
  readonly #options: NodeProcessOptions;
  readonly #log: WriteStream;
  readonly #allowedExits = new Set<ExitCause>();
  #child: ChildProcess | undefined;
  #exited: Promise<void> = Promise.resolve();
  #isReady = false;
  #isRestartBlocked = false;
  #hasRun = false;
  /**
   * Set when the test stops the process on purpose. "clean" requires exit code 0, and "any" accepts
   * every exit status.
   */
  #requestedExit: "any" | "clean" | undefined;
  #partialLine = "";
  #failure = { code: "", logLine: "" };

  constructor(options: NodeProcessOptions) {
    this.hostId = options.hostId;
    this.directory = options.directory;
    this.syncs = options.syncs;
    this.#options = options;
    this.#log = createWriteStream(options.logFile, { flags: "a" });
    this.#log.on("error", () => undefined);
  }

  get pid(): number | undefined {
    return this.#child?.pid;
  }

  get isReady(): boolean {
    return this.#isReady && this.state === "up";
  }

  /** Whether the process exited by itself and has not been restarted. */
  get hasDied(): boolean {
    return this.state === "down" && this.#hasRun && this.#requestedExit === undefined;
  }

  /**
   * Allows the process to exit because of `cause` without failing the test. The allowance lasts
   * across restarts, until `disallowExit` is called.
   */
  allowExit(cause: ExitCause): void {
    this.#allowedExits.add(cause);
  }

  disallowExit(cause: ExitCause): void {
    this.#allowedExits.delete(cause);
  }

  start(join: readonly string[]): void {
    if (this.#child !== undefined || this.#isRestartBlocked || this.state === "gone") return;
    const { kvctl, prefix, flags } = this.#options;
    const joinFlags = join.length === 0 ? [] : ["--join", join.join(",")];
    // A separate process group keeps Ctrl-C from reaching the node directly.
    const options = {
      kvctl,
      prefix,
      nodeFlags: this.syncs.flags,
      detached: true,
      env: { NODE_OPTIONS: "" },
    };
    const { child, exited } = spawnKvctl(["serve", "--json", ...flags, ...joinFlags], options);
    this.#child = child;
    this.#hasRun = true;
    this.state = "up";
    this.#isReady = false;
    this.#requestedExit = undefined;
    this.#failure = { code: "", logLine: "" };
    this.#exited = exited.then((code: number | null) =>
      this.#onExit({ code, signal: child.signalCode }),
    );
    child.stdout.on("data", (text: string) => this.#onStdout(text));
    child.stderr.on("data", (text: string) => this.#onStderr(text));
  }

  async kill(): Promise<void> {
    this.#requestedExit = "any";
    this.#child?.kill("SIGKILL");
    await this.#exited;
  }

  /**
   * Stops the process with SIGTERM. If it is still running after `timeoutMs`, records a violation
   * and sends SIGKILL.
   */
  async stop(timeoutMs: number): Promise<void> {
    const child = this.#child;
    if (child === undefined) return;
    this.resume();
    // Require a clean exit only from a ready node. A starting node has no SIGTERM handler yet.
    this.#requestedExit = this.#isReady ? "clean" : "any";
    child.kill("SIGTERM");
    const killTimer = setTimeout(() => {
      this.violations.push(`node ${this.hostId} did not exit within ${timeoutMs} ms of SIGTERM`);
      this.#requestedExit = "any";
      child.kill("SIGKILL");
    }, timeoutMs);
    await this.#exited;
    clearTimeout(killTimer);
  }

  pause(): void {
    if (this.state !== "up") return;
    this.#child?.kill("SIGSTOP");
    this.state = "paused";
  }

  resume(): void {
    if (this.state !== "paused") return;
    this.#child?.kill("SIGCONT");
    this.state = "up";
  }

  /** Pauses the process and blocks restarts until `unfreeze` is called. */
  freeze(): void {
    this.pause();
    this.#isRestartBlocked = true;
  }

  unfreeze(): void {
    this.#isRestartBlocked = false;
  }

  /** Kills the process and prevents any restart. Does not wait for the process to exit. */
  destroy(): void {
    this.#isRestartBlocked = true;
    this.#requestedExit = "any";
    this.#child?.kill("SIGKILL");
    this.#log.end();
  }

  #write(text: string): void {
    if (!this.#log.writableEnded) this.#log.write(text);
  }

  #onStdout(text: string): void {
    this.#write(text);
    const [line = ""] = text.split("\n");
    try {
      const { id, ready } = JSON.parse(line) as { id?: number; ready?: boolean };
      this.id = id;
      this.#isReady = ready === true;
    } catch {
      this.violations.push(`node ${this.hostId} printed ${JSON.stringify(line.slice(0, 200))}`);
    }
  }

  #onStderr(text: string): void {
    this.#write(text);
    const lines = (this.#partialLine + text).split("\n");
    this.#partialLine = lines.pop() ?? "";
    for (const line of lines) {
      const code = /^\{"error":.*"code":"(\w+)"/.exec(line)?.[1];
      if (code !== undefined) this.#failure = { code, logLine: line.slice(0, 600) };
      if (bugPattern.test(line))
        this.violations.push(`node ${this.hostId} logged ${line.slice(0, 400)}`);
    }
  }

  #onExit({ code, signal }: { code: number | null; signal: NodeJS.Signals | null }): void {
    const hasLeft =
      code === 0 && this.#allowedExits.has("leaving") && this.#requestedExit === undefined;
    const { code: failure, logLine } = this.#failure;
    const status = `${failure === "" ? "" : `${failure}, `}code ${code}, signal ${signal}`;
    const isAllowed = [...this.#allowedExits].some((cause) =>
      allowedErrorCodes[cause].test(failure),
    );
    const isClean = code === 0 && signal === null;
    const isExpected =
      hasLeft ||
      this.#requestedExit === "any" ||
      isAllowed ||
      (isClean && this.#requestedExit === "clean");
    if (!isExpected)
      this.violations.push(`node ${this.hostId} exited: ${status} ${logLine}`.trim());
    else if (isAllowed) this.expectedExits.push(`node ${this.hostId} exited: ${status}`);
    this.#write(`--- exited: ${status}\n`);
    this.#child = undefined;
    this.#isReady = false;
    const isRefused = failure === "IDENTITY_MISMATCH" && this.#allowedExits.has("leaving");
    this.state = hasLeft || isRefused ? "gone" : "down";
  }
}
