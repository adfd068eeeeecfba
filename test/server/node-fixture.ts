/** Starts test nodes without authentication and cleans up after them. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Client } from "../../src/client/api.ts";
import type { NodeConfig } from "../../src/server/config/config.ts";
import { type RunningNode, startNode } from "../../src/server/server.ts";

/** Starts a node with 16 partitions, small buffers and no fsync, for speed. */
export function startSmallNode(data: string, overrides: Partial<NodeConfig>): Promise<RunningNode> {
  return startNode({
    data,
    listen: "127.0.0.1:0",
    durability: "os",
    memtableBytes: 1 << 20,
    cacheBytes: 1 << 20,
    ...(overrides.join === undefined ? { partitions: 16 } : {}),
    ...overrides,
  });
}

export class NodeFixture {
  readonly directory = mkdtempSync(join(tmpdir(), "everwrite-node-"));
  readonly #closers: (() => Promise<unknown>)[] = [];

  path(name: string): string {
    return join(this.directory, name);
  }

  async start(name: string, overrides: Partial<NodeConfig> = {}): Promise<RunningNode> {
    const node = await startSmallNode(this.path(name), overrides);
    // Ignore errors from close(). It rejects after a disk failure, which the `node.died` promise
    // has already reported.
    this.#closers.push(() => node.close().catch(() => undefined));
    return node;
  }

  async connect(node: RunningNode): Promise<Client> {
    const client = await node.client();
    this.#closers.push(() => client.close());
    return client;
  }

  async close(): Promise<void> {
    for (const close of this.#closers.splice(0).reverse()) await close();
    rmSync(this.directory, { recursive: true, force: true });
  }
}
