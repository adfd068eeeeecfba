/** Runs the example's indexer as a process, and restarts it when it ends, as a service manager does. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { text } from "node:stream/consumers";

const program = join(import.meta.dirname, "../../../examples/team-chat/app.ts");

export class Indexer {
  #child;
  #isStopped = false;
  #supervision;

  /** Calls `onFailure` if the process ends without a kill. */
  constructor(location, onFailure) {
    process.on("exit", () => this.#child.kill("SIGKILL"));
    this.#supervision = this.#supervise(location, onFailure);
  }

  async kill() {
    const exit = once(this.#child, "close");
    this.#child.kill("SIGKILL");
    await exit;
  }

  async [Symbol.asyncDispose]() {
    this.#isStopped = true;
    this.#child.kill("SIGKILL");
    await this.#supervision;
  }

  async #supervise(location, onFailure) {
    while (!this.#isStopped) {
      const stdio = ["ignore", "ignore", "pipe"];
      this.#child = spawn(process.execPath, [program, location, "index"], { stdio });
      const [stderr] = await Promise.all([text(this.#child.stderr), once(this.#child, "close")]);
      if (this.#child.signalCode === "SIGKILL") continue;
      // Node prints the fields of an uncaught error.
      const fieldOf = (name) => new RegExp(`^  ${name}: '(\\w+)'`, "m").exec(stderr)?.[1];
      const message = /^\w*Error.*/m.exec(stderr)?.[0] ?? stderr;
      onFailure("index", { code: fieldOf("code"), applied: fieldOf("applied"), message });
    }
  }
}
