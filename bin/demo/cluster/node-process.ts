/** A demo node, running as a `kvctl serve` child process. */
import { type ChildProcess, spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import { serveStdio, stopChild, withoutTerminal } from "../../../src/process/child-processes.ts";
import { CommandError } from "../../cli/exit.ts";

export const kvctlPath = fileURLToPath(new URL("../bin/kvctl.js", import.meta.url));
/** Number of trailing stderr characters to include in the error if the node fails to start. */
const stderrTailLength = 4096;
const startTimeoutMs = 30_000;
const stopTimeoutMs = 30_000;

export class NodeProcess {
  readonly directory: string;
  /** The node's HOST:PORT. The OS picks the port on the first start, and restarts reuse it. */
  address = "";
  #child: ChildProcess | undefined;
  #exited: Promise<number | null> = Promise.resolve(null);
  #stderrTail = "";

  constructor(directory: string) {
    this.directory = directory;
  }

  /**
   * Starts the node and waits until it is ready. `join` is the address of a seed node. Without
   * `join`, a new node creates a cluster and a restarted node rejoins its previous cluster.
   */
  async start(join?: string): Promise<void> {
    const listen = ["--listen", this.address === "" ? "127.0.0.1:0" : this.address];
    const joinArgs = join === undefined ? [] : ["--join", join];
    const args = ["serve", "--json", "--log-level", "warn", "--data", this.directory];
    args.push("--cache-bytes", "32MiB");
    const child = spawn(process.execPath, [kvctlPath, ...args, ...listen, ...joinArgs], {
      stdio: serveStdio,
      // Keep Ctrl-C from reaching the node directly; the demo stops its nodes itself.
      ...withoutTerminal,
    });
    this.#child = child;
    this.#stderrTail = "";
    child.stderr?.setEncoding("utf8").on("data", (text: string) => {
      this.#stderrTail = (this.#stderrTail + text).slice(-stderrTailLength);
    });
    this.#exited = new Promise((resolve) => {
      child.on("error", () => resolve(null));
      child.on("close", (code) => {
        if (this.#child === child) this.#child = undefined;
        resolve(code);
      });
    });
    this.address = await this.#waitForReadyLine(child);
  }

  async kill(): Promise<void> {
    this.#child?.kill("SIGKILL");
    await this.#exited;
  }

  /** Shuts down gracefully. Returns the exit code, or null if the node was killed on timeout. */
  async stop(): Promise<number | null> {
    const child = this.#child;
    if (child !== undefined) stopChild(child);
    const killTimer = setTimeout(() => child?.kill("SIGKILL"), stopTimeoutMs);
    return this.#exited.finally(() => clearTimeout(killTimer));
  }

  #waitForReadyLine(child: ChildProcess): Promise<string> {
    return new Promise((resolve, reject) => {
      const killTimer = setTimeout(() => child.kill("SIGKILL"), startTimeoutMs);
      let line = "";
      child.stdout?.setEncoding("utf8").on("data", (text: string) => {
        line += text;
        if (!line.includes("\n")) return;
        clearTimeout(killTimer);
        resolve((JSON.parse(line) as { address: string }).address);
      });
      void this.#exited.then(() => {
        clearTimeout(killTimer);
        const stderr = this.#stderrTail.trim();
        reject(new CommandError("DEMO_NODE", `a demo node failed to start: ${stderr}`));
      });
    });
  }
}
