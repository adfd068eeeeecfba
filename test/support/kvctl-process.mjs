/** Starts `kvctl serve` and other kvctl processes for tests and campaigns. It does not need Vitest. */
import { spawn } from "node:child_process";
import { join } from "node:path";
import { waitFor } from "./wait-for.mjs";

const builtKvctl = join(import.meta.dirname, "../../dist/bin/kvctl.js");

/** Child processes that must not outlive this process. */
const children = new Set();
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
});

/** A child process and the output that it has written to pipes. */
export class TestProcess {
  stdout = "";
  stderr = "";

  /** `options` are those of `spawn`. */
  constructor([program, ...args], options) {
    this.child = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"], ...options });
    children.add(this.child);
    for (const stream of ["stdout", "stderr"]) {
      this.child[stream]?.setEncoding("utf8").on("data", (text) => {
        this[stream] += text;
      });
    }
    this.child.on("error", (error) => {
      this.stderr += error.message;
    });
    /** Resolves with the exit code, or with null if a signal ended the process. */
    this.exited = new Promise((resolve) => this.child.on("close", resolve));
    void this.exited.then(() => children.delete(this.child));
  }

  get output() {
    return this.stdout + this.stderr;
  }

  /** Waits until the process has printed `text`. Rejects with its output if it exits first. */
  prints(text) {
    const hasPrinted = () => {
      if (this.output.includes(text)) return true;
      if (children.has(this.child)) return false;
      throw new Error(`the process exited before it printed "${text}":\n${this.output}`);
    };
    return waitFor(() => `"${text}" in:\n${this.output}`, hasPrinted, { intervalMs: 20 });
  }

  /** Sends the signal and resolves with the exit code. */
  end(signal = "SIGTERM") {
    this.child.kill(signal);
    return this.exited;
  }
}

/**
 * Spawns kvctl. Options, besides those of `spawn`:
 * - `kvctl`: the script to run, by default that of the current build
 * - `prefix`: a command that runs Node, such as `nsenter` with its flags
 * - `nodeFlags`: flags for Node
 * - `env`: variables to add to the inherited ones
 */
export function spawnKvctl(args, options = {}) {
  const { kvctl = builtKvctl, prefix = [], nodeFlags = [], env, ...spawnOptions } = options;
  // Drop inherited KVCTL_* and EVERWRITE_* variables, which could point kvctl at the developer's
  // real cluster.
  const inherited = Object.entries(process.env).filter(
    ([name]) => !/^(KVCTL|EVERWRITE)_/.test(name),
  );
  const command = [...prefix, process.execPath, ...nodeFlags, kvctl, ...args];
  return new TestProcess(command, {
    ...spawnOptions,
    env: { ...Object.fromEntries(inherited), ...env },
  });
}

/**
 * Spawns `kvctl serve` and resolves when the node prints its first line, the `announcement`. Adds
 * `address` and `id` to the process. Rejects with the node's stderr if the process exits first.
 * `onSpawn` receives the process ID before the node connects to its peers.
 */
export async function serve(args, { onSpawn, ...options } = {}) {
  const node = spawnKvctl(["serve", "--json", ...args], options);
  onSpawn?.(node.child.pid);
  await new Promise((resolve, reject) => {
    node.child.stdout.on("data", (text) => text.includes("\n") && resolve());
    void node.exited.then((code) =>
      reject(new Error(`serve exited with code ${code}: ${node.stderr}`)),
    );
  });
  const announcement = JSON.parse(node.stdout.split("\n")[0]);
  return Object.assign(node, { announcement, address: announcement.address, id: announcement.id });
}
