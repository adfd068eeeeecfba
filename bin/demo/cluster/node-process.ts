/** A demo node, running as a `kvctl serve` child process. */
import { type ChildProcess, spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import { CommandError } from "../../lib/exit.ts";

const kvctlPath = fileURLToPath(new URL("../bin/kvctl.js", import.meta.url));
/** Characters of stderr kept for the error message if startup fails. */
const keptCharacters = 4096;
const startMsMax = 30_000;
const stopMsMax = 30_000;

export class NodeProcess {
  readonly directory: string;
  /** Assigned on the first start and reused on restarts. */
  address = "";
  #child: ChildProcess | undefined;
  #ended: Promise<number | null> = Promise.resolve(null);
  #said = "";

  constructor(directory: string) {
    this.directory = directory;
  }

  get isRunning(): boolean {
    return this.#child !== undefined;
  }

  /** Resolves when the node is ready. Without `join`, creates a cluster or rejoins its own. */
  async start(join: string | undefined): Promise<void> {
    const listen = ["--listen", this.address === "" ? "127.0.0.1:0" : this.address];
    const others = join === undefined ? [] : ["--join", join];
    const args = ["serve", "--json", "--log-level", "warn", "--data", this.directory];
    const child = spawn(process.execPath, [kvctlPath, ...args, ...listen, ...others], {
      stdio: ["ignore", "pipe", "pipe"],
      // Keep Ctrl-C from reaching the node directly; the demo stops its nodes itself.
      detached: true,
    });
    this.#child = child;
    this.#said = "";
    child.stderr.setEncoding("utf8").on("data", (text: string) => {
      this.#said = (this.#said + text).slice(-keptCharacters);
    });
    this.#ended = new Promise((resolve) => {
      child.on("error", () => resolve(null));
      child.on("close", (code) => {
        if (this.#child === child) this.#child = undefined;
        resolve(code);
      });
    });
    this.address = await this.#ready(child);
  }

  async kill(): Promise<void> {
    this.#child?.kill("SIGKILL");
    await this.#ended;
  }

  /** Shuts down gracefully. Returns the exit code, or null if the node was killed on timeout. */
  async stop(): Promise<number | null> {
    const child = this.#child;
    child?.kill("SIGTERM");
    const giveUp = setTimeout(() => child?.kill("SIGKILL"), stopMsMax);
    try {
      return await this.#ended;
    } finally {
      clearTimeout(giveUp);
    }
  }

  abandon(): void {
    this.#child?.kill("SIGKILL");
  }

  #ready(child: ChildProcess): Promise<string> {
    return new Promise((resolve, reject) => {
      const giveUp = setTimeout(() => child.kill("SIGKILL"), startMsMax);
      let line = "";
      child.stdout?.setEncoding("utf8").on("data", (text: string) => {
        line += text;
        if (!line.includes("\n")) return;
        clearTimeout(giveUp);
        resolve((JSON.parse(line) as { address: string }).address);
      });
      void this.#ended.then(() => {
        clearTimeout(giveUp);
        const said = this.#said.trim();
        reject(new CommandError("DEMO_NODE", `a demo node failed to start: ${said}`));
      });
    });
  }
}
