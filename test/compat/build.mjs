/**
 * Runs a build of the current code or of a release, using the entry points in the build's
 * package.json.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { pathToFileURL } from "node:url";

/** Child processes that must not outlive this process. */
const children = new Set();
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
});

export class Build {
  /** `root` is the directory of a built checkout. It defaults to this repository. */
  constructor(root = join(import.meta.dirname, "../..")) {
    this.root = root;
    this.manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  }

  /** Imports an entry point: ".", "./engine" or "./level". */
  import(entry = ".") {
    return import(pathToFileURL(join(this.root, this.manifest.exports[entry].default)).href);
  }

  /** Runs kvctl and resolves with `{ code, stdout, stderr }`. Options: `cwd` and `env`. */
  kvctl(args, options) {
    return this.#spawn(args, options).exited;
  }

  /** Runs kvctl and resolves with its standard output. Rejects unless the exit code is 0. */
  async output(args, options) {
    const { code, stdout, stderr } = await this.kvctl(args, options);
    if (code !== 0) throw new Error(`kvctl ${args.join(" ")} exited ${code}: ${stdout}${stderr}`);
    return stdout;
  }

  /** Starts `kvctl serve` and resolves once the node prints its address. */
  async serve(args, options) {
    const { child, exited, output } = this.#spawn(["serve", "--json", ...args], options);
    const [line] = await Promise.race([
      once(createInterface(child.stdout), "line"),
      exited.then(({ code, stderr }) => {
        throw new Error(`kvctl serve exited ${code}: ${stderr}`);
      }),
    ]);
    const announcement = JSON.parse(line);
    const stop = (signal = "SIGTERM") => {
      child.kill(signal);
      return exited;
    };
    return { address: announcement.address, announcement, output, stop };
  }

  #spawn(args, { cwd, env } = {}) {
    // Drop inherited KVCTL_* and EVERWRITE_* variables, which could point kvctl at the developer's
    // real cluster.
    const inherited = Object.entries(process.env).filter(
      ([name]) => !/^(KVCTL|EVERWRITE)_/.test(name),
    );
    const child = spawn(process.execPath, [join(this.root, this.manifest.bin.kvctl), ...args], {
      cwd,
      env: { ...Object.fromEntries(inherited), ...env },
      stdio: ["ignore", "pipe", "pipe"],
    });
    children.add(child);
    const output = { stdout: "", stderr: "" };
    for (const stream of ["stdout", "stderr"]) {
      child[stream].setEncoding("utf8").on("data", (text) => {
        output[stream] += text;
      });
    }
    const exited = once(child, "close").then(([code]) => {
      children.delete(child);
      return { code, ...output };
    });
    return { child, exited, output };
  }
}

/** Returns environment variables that make `Date.now` in a child process continue from `timeMs`. */
export function clockVariables(timeMs) {
  const clockShift = `const{now}=Date,start=now();Date.now=()=>now()-start+${timeMs}`;
  return { NODE_OPTIONS: `--import=data:text/javascript,${clockShift}` };
}

/** Polls until `condition` is true. Throws after two minutes, so that a stuck test ends. */
export async function waitFor(description, condition) {
  const deadline = performance.now() + 120_000;
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${description}`);
    await setTimeout(100);
  }
}

/** Waits until an idle cluster has every node live, no pending work and identical replicas. */
export function waitForConvergence(client) {
  return waitFor("replicas to converge", async () => {
    const { nodes, hintsPending, transfers, rebuilding, rootsAgree } = await client.admin("status");
    const pending = hintsPending + transfers + rebuilding;
    return nodes.every(({ live }) => live) && pending === 0 && rootsAgree;
  });
}
