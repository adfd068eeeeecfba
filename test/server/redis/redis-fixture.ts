/** Starts nodes that serve Redis clients, and connects to them. */
import { expect } from "vitest";
import type { NodeConfig } from "../../../src/server/config/config.ts";
import type { RunningNode } from "../../../src/server/server.ts";
import { startCluster } from "../cluster-fixture.ts";
import { NodeFixture } from "../node-fixture.ts";
import { RespClient } from "./resp-client.mjs";

export const ok = { type: "+", text: "OK" };
export const queued = { type: "+", text: "QUEUED" };

/** Matches an error reply. */
export function error(pattern: RegExp) {
  return { type: "-", text: expect.stringMatching(pattern) };
}

export class RedisFixture extends NodeFixture {
  readonly nodes: RunningNode[] = [];
  readonly #clients: RespClient[] = [];

  /** Starts a node for each entry of `overrides`, and waits until all have their data. */
  async startCluster(overrides: readonly Partial<NodeConfig>[] = [{}, {}, {}]): Promise<this> {
    const settings = overrides.map((one) => ({ redis: "127.0.0.1:0", ...one }));
    this.nodes.push(...(await startCluster(this, settings)));
    return this;
  }

  urlOf(index: number): string {
    return this.nodes[index % this.nodes.length]!.redisUrl!;
  }

  async redis(index = 0): Promise<RespClient> {
    this.#clients.push(await RespClient.connect(this.urlOf(index)));
    return this.#clients.at(-1)!;
  }

  override async close(): Promise<void> {
    await Promise.all(this.#clients.splice(0).map((client) => client.close()));
    await super.close();
  }
}
