/** Starts nodes that serve Redis clients, and connects to them. */
import { expect, vi } from "vitest";
import type { NodeConfig } from "../../../src/server/config/config.ts";
import type { RunningNode } from "../../../src/server/server.ts";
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
    for (const [i, settings] of overrides.entries()) {
      const join = i === 0 ? {} : { join: [this.nodes[0]!.address] };
      this.nodes.push(await this.start(`n${i}`, { redis: "127.0.0.1:0", ...join, ...settings }));
    }
    const client = await this.connect(this.nodes[0]!);
    const unsettled = async () => {
      const { transfers, rebuilding } = await client.admin("status");
      return transfers + rebuilding;
    };
    await vi.waitFor(async () => expect(await unsettled()).toBe(0), 60_000);
    return this;
  }

  /** On a busy machine, starting a script thread can take much of a command's timeout. */
  async startScriptThreads(): Promise<void> {
    for (const index of this.nodes.keys()) {
      const client = await this.redis(index);
      await vi.waitFor(
        async () => expect(await client.call("EVAL", "return 1", 0)).toBe(1),
        60_000,
      );
    }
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
