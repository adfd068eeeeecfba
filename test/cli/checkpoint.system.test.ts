/** Tests `kvctl checkpoint` on a cluster and `kvctl restore`. */
import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { open } from "../../src/index.ts";
import { scrape } from "../server/metrics/scrape.ts";
import { serve } from "../support/kvctl-process.mjs";
import { timeouts } from "../support/timeouts.mjs";
import { type LocalCluster, startLocalCluster } from "./local-cluster.ts";
import { kvctlInProcess, scratch } from "./run-kvctl.ts";

const waitOptions = { timeout: timeouts.waitMs, interval: 200 };

let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await startLocalCluster(3);
});

afterAll(() => cluster.close());

interface CheckpointReply {
  readonly nodes: readonly { readonly node: number; readonly path: string }[];
  readonly missing: readonly { readonly node: number; readonly code: string }[];
}

/** Waits until each of `nodes` is connected to the others. */
async function waitForLiveNodes(nodes: readonly { readonly address: string }[]): Promise<void> {
  const expected = { 'members{live="true"}': nodes.length };
  for (const node of nodes) await expect.poll(() => scrape(node)).toMatchObject(expected);
}

test("a node that lost its disk is restored from a checkpoint, and catches up", async () => {
  const { run, nodes, directories } = cluster;
  expect((await run("put", "kept", "1", "--w", "3")).code).toBe(0);
  const created = await run("checkpoint", "monday", "--json");
  expect(created).toMatchObject({ code: 0, stderr: "" });
  const { nodes: copies } = JSON.parse(created.stdout) as CheckpointReply;
  expect(copies.map(({ node }) => node)).toEqual([1, 2, 3]);
  const [third] = nodes.slice(2);
  const path = copies.find(({ node }) => node === third?.id)?.path ?? "";
  expect(path).toBe(join(`${directories[2]}-checkpoints`, "monday", `node-${third?.id}`));
  expect((await run("checkpoint", "monday")).code).toBe(4);

  expect((await run("put", "kept", "2")).code).toBe(0);
  await third?.close();
  const partial = await run("checkpoint", "tuesday", "--json", "--timeout", "20s");
  expect(partial.code).toBe(9);
  const { missing } = JSON.parse(partial.stdout) as CheckpointReply;
  expect(missing).toMatchObject([{ node: third?.id }]);

  const data = directories[2] ?? "";
  const refused = await kvctlInProcess(["restore", path, "--data", data, "--json"]);
  expect(refused).toMatchObject({ code: 2, stdout: "" });
  expect(JSON.parse(refused.stderr)).toMatchObject({ error: { code: "DATA_DIR_NOT_EMPTY" } });
  rmSync(data, { recursive: true });
  const restored = await kvctlInProcess(["restore", path, "--data", data]);
  expect(restored).toMatchObject({ code: 0, stderr: "" });
  expect(restored.stdout).toContain("original --config or TLS and credential flags");
  expect(restored.stdout).toContain(`kvctl serve --data ${data} --listen ${third?.address}`);
  await cluster.restart(2);
  const restarted = nodes[2]!;
  expect(restarted).toMatchObject({ id: third?.id, address: third?.address });
  try {
    const isConverged = async (): Promise<boolean> => {
      const { rebuilding, rootsAgree } = JSON.parse((await run("status", "--json")).stdout);
      return rebuilding === 0 && rootsAgree;
    };
    await vi.waitUntil(isConverged, waitOptions);
    const got = await kvctlInProcess(["-e", restarted.address, "get", "kept", "--r", "3"]);
    expect(got).toMatchObject({ code: 0, stdout: "2" });
  } finally {
    await restarted.close();
  }
});

test("a rolled-back data directory is detected through peers and rebuilt", async () => {
  const { run, nodes, directories } = cluster;
  const [data = "", second] = [directories[1], nodes[1]];
  const copy = join(scratch(), "copy");
  await second?.close();
  cpSync(data, copy, { recursive: true });
  await cluster.restart(1);
  const again = nodes[1]!;
  await waitForLiveNodes([nodes[0]!, again]);
  // Write with w=2, so that a peer learns that this node has restarted. The test then restores an
  // older copy of the node's directory, and the node needs that peer to detect the rollback.
  expect((await run("put", "since", "1", "--w", "2")).code).toBe(0);
  await again.close();
  rmSync(data, { recursive: true });
  cpSync(copy, data, { recursive: true });
  const old = await serve(["--data", data, "--log-level", "warn"]);
  try {
    await vi.waitUntil(() => old.stderr.includes("node.forgotten"), waitOptions);
    expect(old.stderr).toContain('"message":"the data directory was rolled back');
    await vi.waitUntil(async () => {
      const got = await kvctlInProcess(["-e", old.address, "get", "since", "--r", "2"]);
      return got.code === 0 && got.stdout === "1";
    }, waitOptions);
  } finally {
    await old.end("SIGKILL");
  }
});

test("invalid checkpoint and restore commands fail with the expected error code", async () => {
  const { run } = cluster;
  const elsewhere = join(scratch(), "new");
  const refused: readonly [string, number, () => ReturnType<typeof run>][] = [
    ["INVALID_ARGUMENT", 2, () => run("checkpoint", "../up", "--json")],
    ["NODE_UNKNOWN", 2, () => run("checkpoint", "a", "--node", "77", "--json")],
    ["NODE_UNKNOWN", 2, () => run("checkpoint", "a", "--node", "one", "--json")],
    [
      "USAGE",
      2,
      () => kvctlInProcess(["--db", elsewhere, "checkpoint", "x", "--node", "1", "--json"]),
    ],
    ["USAGE", 2, () => kvctlInProcess(["restore", "x", "--json"])],
    [
      "CHECKPOINT_INVALID",
      1,
      () => kvctlInProcess(["restore", "x", "--data", elsewhere, "--json"]),
    ],
    ["USAGE", 2, () => restoreWith("--whole", "a/b")],
    ["USAGE", 2, () => restoreWith("--addresses", "1=localhost:1")],
    ["USAGE", 2, () => restoreWith("--whole", "a", "--addresses", "localhost:1")],
  ];
  const restoreWith = (...more: string[]): ReturnType<typeof run> =>
    kvctlInProcess(["restore", "x", "--data", elsewhere, ...more, "--json"]);
  for (const [code, exit, attempt] of refused) {
    const result = await attempt();
    expect(result, result.stderr).toMatchObject({ code: exit, stdout: "" });
    expect(JSON.parse(result.stderr)).toMatchObject({ error: { code } });
  }
});

test("the restored checkpoint of a local database opens, and kvctl names no address for it", async () => {
  const [source, copy, data] = [join(scratch(), "a"), join(scratch(), "b"), join(scratch(), "c")];
  {
    await using db = await open(source, { node: { partitions: 4 } });
    await db.set("kept", 1);
  }
  expect((await kvctlInProcess(["--db", source, "checkpoint", copy])).code).toBe(0);
  const { stdout } = await kvctlInProcess(["restore", copy, "--data", data, "--whole", "first"]);
  expect(stdout).toContain(`pass ${data} to open()`);
  expect(stdout).not.toContain("--listen");
  await using db = await open(data);
  expect((await db.get("kept")).value).toBe(1);
});
