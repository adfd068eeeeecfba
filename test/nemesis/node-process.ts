/**
 * A restartable `kvctl serve` process. Its output goes to a log file. Unexpected exits, logged
 * internal errors and stack traces are recorded as violations.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { createWriteStream, type WriteStream } from "node:fs";
import type { Place } from "./links.ts";
import type { SlowSyncs } from "./slow-syncs.ts";

export interface NodeParts {
  readonly place: Place;
  readonly directory: string;
  readonly syncs: SlowSyncs;
  readonly logFile: string;
  /** The command and its leading arguments, including any namespace prefix. */
  readonly program: readonly string[];
  /** Arguments of `serve`, except --join. */
  readonly flags: readonly string[];
}

/** A condition under which a node may exit or fail to start. */
export type Excuse = "disk" | "descriptors" | "joining" | "leaving";

type State = "down" | "up" | "paused" | "gone";

const alarming = /core\.failed|node\.damage|Unhandled|Uncaught|AssertionError|^\s+at .+:\d+:\d+/;
const mayEndWith: Readonly<Record<Excuse, RegExp>> = {
  disk: /^(LOG_FAILED|IO|DISK_FULL|WORKER|CLOSED)$/,
  descriptors: /^(LOG_FAILED|IO|RESOURCE_EXHAUSTED|WORKER|CLOSED)$/,
  joining: /^((SEED|QUORUM)_UN[A-Z]+|NOT_READY|OVERLOADED|NODE_[A-Z_]+|TLS_FAILED)$/,
  leaving: /^(IDENTITY_MISMATCH)$/,
};

export class NodeProcess {
  readonly place: Place;
  readonly directory: string;
  readonly syncs: SlowSyncs;
  readonly wrongs: string[] = [];
  /** Descriptions of the exits that a fault explains. */
  readonly deaths: string[] = [];
  /** The node ID from the ready line. */
  id: number | undefined;
  state: State = "down";
  wasWiped = false;
  readonly #parts: NodeParts;
  readonly #log: WriteStream;
  readonly #excuses = new Set<Excuse>();
  #child: ChildProcess | undefined;
  #ended: Promise<void> = Promise.resolve();
  #isReady = false;
  #isHeld = false;
  #hasRun = false;
  /** Set when the test stops the process. "clean" requires exit code 0. */
  #expected: "any" | "clean" | undefined;
  #tail = "";
  #failure = { code: "", said: "" };

  constructor(parts: NodeParts) {
    this.place = parts.place;
    this.directory = parts.directory;
    this.syncs = parts.syncs;
    this.#parts = parts;
    this.#log = createWriteStream(parts.logFile, { flags: "a" });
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
    return this.state === "down" && this.#hasRun && this.#expected === undefined;
  }

  /** Tolerates exits for `cause`, across restarts, until `disallowExit` is called. */
  excuse(why: Excuse): void {
    this.#excuses.add(why);
  }

  forgive(why: Excuse): void {
    this.#excuses.delete(why);
  }

  start(join: readonly string[]): void {
    if (this.#child !== undefined || this.#isHeld || this.state === "gone") return;
    const [program = "", ...first] = this.#parts.program;
    const more = join.length === 0 ? [] : ["--join", join.join(",")];
    // A separate process group keeps Ctrl-C from reaching the node directly.
    const child = spawn(program, [...first, ...this.#parts.flags, ...more], {
      stdio: ["ignore", "pipe", "pipe"],
      detached: true,
      env: { ...process.env, KVCTL_DB: "", KVCTL_ENDPOINTS: "", NODE_OPTIONS: "" },
    });
    this.#child = child;
    this.#hasRun = true;
    this.state = "up";
    this.#isReady = false;
    this.#expected = undefined;
    this.#failure = { code: "", said: "" };
    this.#ended = new Promise((resolve) => {
      child.once("error", () => undefined);
      child.once("close", (code, signal) => {
        this.#closed({ code, signal });
        resolve();
      });
    });
    child.stdout?.setEncoding("utf8").on("data", (text: string) => this.#hear(text));
    child.stderr?.setEncoding("utf8").on("data", (text: string) => this.#read(text));
  }

  async kill(): Promise<void> {
    this.#expected = "any";
    this.#child?.kill("SIGKILL");
    await this.#ended;
  }

  /** Sends SIGTERM. After `timeoutMs`, records a violation and sends SIGKILL. */
  async stop(msMax: number): Promise<void> {
    const child = this.#child;
    if (child === undefined) return;
    this.resume();
    // A node has no SIGTERM handler until it is ready.
    this.#expected = this.#isReady ? "clean" : "any";
    child.kill("SIGTERM");
    const giveUp = setTimeout(() => {
      this.wrongs.push(`node ${this.place} did not exit within ${msMax} ms of SIGTERM`);
      this.#expected = "any";
      child.kill("SIGKILL");
    }, msMax);
    await this.#ended;
    clearTimeout(giveUp);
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
  hold(): void {
    this.pause();
    this.#isHeld = true;
  }

  release(): void {
    this.#isHeld = false;
  }

  /** Kills the process without waiting and blocks restarts. */
  abandon(): void {
    this.#isHeld = true;
    this.#expected = "any";
    this.#child?.kill("SIGKILL");
    this.#log.end();
  }

  #write(text: string): void {
    if (!this.#log.writableEnded) this.#log.write(text);
  }

  #hear(text: string): void {
    this.#write(text);
    const [line = ""] = text.split("\n");
    try {
      const { id, ready } = JSON.parse(line) as { id?: number; ready?: boolean };
      this.id = id;
      this.#isReady = ready === true;
    } catch {
      this.wrongs.push(`node ${this.place} printed ${JSON.stringify(line.slice(0, 200))}`);
    }
  }

  #read(text: string): void {
    this.#write(text);
    const lines = (this.#tail + text).split("\n");
    this.#tail = lines.pop() ?? "";
    for (const line of lines) {
      const code = /^\{"error":.*"code":"(\w+)"/.exec(line)?.[1];
      if (code !== undefined) this.#failure = { code, said: line.slice(0, 600) };
      if (alarming.test(line)) this.wrongs.push(`node ${this.place} logged ${line.slice(0, 400)}`);
    }
  }

  #closed({ code, signal }: { code: number | null; signal: NodeJS.Signals | null }): void {
    const hasLeft = code === 0 && this.#excuses.has("leaving") && this.#expected === undefined;
    const { code: failure, said } = this.#failure;
    const how = `${failure === "" ? "" : `${failure}, `}code ${code}, signal ${signal}`;
    const isExcused = [...this.#excuses].some((excuse) => mayEndWith[excuse].test(failure));
    const isClean = code === 0 && signal === null;
    const isRight =
      hasLeft || this.#expected === "any" || isExcused || (isClean && this.#expected === "clean");
    if (!isRight) this.wrongs.push(`node ${this.place} exited: ${how} ${said}`.trim());
    else if (isExcused) this.deaths.push(`node ${this.place} exited: ${how}`);
    this.#write(`--- exited: ${how}\n`);
    this.#child = undefined;
    this.#isReady = false;
    const isRefused = failure === "IDENTITY_MISMATCH" && this.#excuses.has("leaving");
    this.state = hasLeft || isRefused ? "gone" : "down";
  }
}
