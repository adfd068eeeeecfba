/** Starts `kvctl serve` processes for tests, on free ports and in temporary directories. */
import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { feedKvctl, type KvctlResult, kvctlInProcess, kvctlPath } from "./run-kvctl.ts";

export interface ServeProcess {
  readonly address: string;
  readonly id: number;
  readonly child: ChildProcess;
  stderr(): string;
  /** Sends the signal and resolves with the exit code. */
  end(signal: NodeJS.Signals): Promise<number | null>;
}

/**
 * Spawns `kvctl serve` and resolves when the node prints its first line to stdout. Rejects with the
 * node's stderr if the process exits first.
 */
export function serve(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<ServeProcess> {
  const child = spawn(process.execPath, [kvctlPath, "serve", "--json", ...args], {
    env: { ...process.env, ...env },
    stdio: ["ignore", "pipe", "pipe"],
  });
  let stderr = "";
  child.stderr.setEncoding("utf8").on("data", (text: string) => {
    stderr += text;
  });
  const ended = new Promise<number | null>((resolve) => child.on("close", resolve));
  return new Promise((resolve, reject) => {
    let line = "";
    child.stdout.setEncoding("utf8").on("data", (text: string) => {
      line += text;
      if (!line.includes("\n")) return;
      const [first = ""] = line.split("\n");
      const { address, id } = JSON.parse(first) as { address: string; id: number };
      const end = (signal: NodeJS.Signals): Promise<number | null> => {
        child.kill(signal);
        return ended;
      };
      resolve({ address, id, child, stderr: () => stderr, end });
    });
    void ended.then((code) => reject(new Error(`serve exited with code ${code}: ${stderr}`)));
  });
}

export interface TestCluster {
  readonly nodes: readonly ServeProcess[];
  readonly directories: readonly string[];
  /** Runs kvctl in this process against the first node. */
  run(...args: string[]): Promise<KvctlResult>;
  /** Runs kvctl with `input` on stdin. */
  feed(input: string | Uint8Array, ...args: string[]): Promise<KvctlResult>;
  close(): Promise<void>;
}

/** Starts `size` nodes with 16 partitions and waits for all joins and transfers. */
export async function startCluster(size: number, ...args: string[]): Promise<TestCluster> {
  const path = mkdtempSync(join(tmpdir(), "everwrite-cluster-"));
  const directories = Array.from({ length: size }, (_, i) => join(path, `n${i + 1}`));
  const nodes: ServeProcess[] = [];
  const close = async (): Promise<void> => {
    await Promise.all(nodes.map((node) => node.end("SIGKILL")));
    rmSync(path, { recursive: true, force: true, maxRetries: 5 });
  };
  const endpoints = (): string => nodes[0]?.address ?? "";
  const run = (...more: string[]): Promise<KvctlResult> =>
    kvctlInProcess(["-e", endpoints(), ...more]);
  const commonArgs = [
    "--listen",
    "127.0.0.1:0",
    "--log-level",
    "error",
    "--durability",
    "os",
    ...args,
  ];
  try {
    for (const directory of directories) {
      const join = nodes.length === 0 ? [] : ["--join", endpoints()];
      nodes.push(
        await serve(["--data", directory, ...commonArgs, ...join], { EVERWRITE_PARTITIONS: "16" }),
      );
    }
    await waitForCluster(run, size);
  } catch (error) {
    await close();
    throw error;
  }
  return {
    nodes,
    directories,
    run,
    feed: (input, ...more) => feedKvctl(["-e", endpoints(), ...more], input),
    close,
  };
}

async function waitForCluster(run: TestCluster["run"], size: number): Promise<void> {
  const deadline = Date.now() + 60_000;
  let lastOutput = "";
  while (Date.now() < deadline) {
    const result = await run("status", "--json");
    lastOutput = result.stdout + result.stderr;
    if (result.stdout !== "") {
      const { nodes, transfers, underReplicated } = JSON.parse(result.stdout);
      const isBalanced = transfers === 0 && (size < 3 || underReplicated === 0);
      if (nodes.length === size && isBalanced) return;
    }
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  throw new Error(`the cluster did not form within 60 s: ${lastOutput}`);
}
