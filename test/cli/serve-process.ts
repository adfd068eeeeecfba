/** Starts clusters of `kvctl serve` processes, on free ports and in temporary directories. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { serve } from "../support/kvctl-process.mjs";
import { waitFor } from "../support/wait-for.mjs";
import { feedKvctl, type KvctlResult, kvctlInProcess } from "./run-kvctl.ts";

export type ServeProcess = Awaited<ReturnType<typeof serve>>;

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
      const env = { EVERWRITE_PARTITIONS: "16" };
      nodes.push(await serve(["--data", directory, ...commonArgs, ...join], { env }));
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
  let lastOutput = "";
  const hasFormed = async (): Promise<boolean> => {
    const { stdout, stderr } = await run("status", "--json");
    lastOutput = stdout + stderr;
    if (stdout === "") return false;
    const { nodes, transfers, underReplicated } = JSON.parse(stdout);
    return nodes.length === size && transfers === 0 && (size < 3 || underReplicated === 0);
  };
  await waitFor(() => `the cluster to form: ${lastOutput}`, hasFormed, { intervalMs: 50 });
}
