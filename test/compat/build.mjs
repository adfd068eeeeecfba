/**
 * Runs a build of the current code or of a release, using the entry points in the build's
 * package.json.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { serve, spawnKvctl } from "../support/kvctl-process.mjs";
import { waitFor } from "../support/wait-for.mjs";

export class Build {
  /** `root` is the directory of a built checkout. It defaults to this repository. */
  constructor(root = join(import.meta.dirname, "../..")) {
    this.root = root;
    this.manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
    this.kvctlPath = join(root, this.manifest.bin.kvctl);
  }

  /** Imports an entry point: ".", "./engine" or "./level". */
  import(entry = ".") {
    return import(pathToFileURL(join(this.root, this.manifest.exports[entry].default)).href);
  }

  /** Runs kvctl and resolves with `{ code, stdout, stderr }`. Options: `cwd` and `env`. */
  async kvctl(args, options) {
    const run = spawnKvctl(args, { ...options, kvctl: this.kvctlPath });
    return { code: await run.exited, stdout: run.stdout, stderr: run.stderr };
  }

  /** Runs kvctl and resolves with its standard output. Rejects unless the exit code is 0. */
  async output(args, options) {
    const { code, stdout, stderr } = await this.kvctl(args, options);
    if (code !== 0) throw new Error(`kvctl ${args.join(" ")} exited ${code}: ${stdout}${stderr}`);
    return stdout;
  }

  /** Starts `kvctl serve` and resolves once the node prints its address. */
  serve(args, options) {
    return serve(args, { ...options, kvctl: this.kvctlPath });
  }
}

/** Returns environment variables that make the wall clock of a child process continue from `timeMs`. */
export function clockVariables(timeMs) {
  const wallClock = JSON.stringify(new URL("../support/wall-clock.mjs", import.meta.url));
  const script = `import { startWallClockAt } from ${wallClock}; startWallClockAt(${timeMs});`;
  return { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(script)}` };
}

/** Waits until an idle cluster has every node live, no pending work and identical replicas. */
export function waitForConvergence(client, waitOptions) {
  return waitFor(
    "replicas to converge",
    async () => {
      const { nodes, hintsPending, transfers, rebuilding, rootsAgree } =
        await client.admin("status");
      const pending = hintsPending + transfers + rebuilding;
      return nodes.every(({ live }) => live) && pending === 0 && rootsAgree;
    },
    waitOptions,
  );
}
