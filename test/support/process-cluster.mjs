/** A cluster of `kvctl serve` processes on loopback. Each node's log is saved beside its data. */
import assert from "node:assert/strict";
import { appendFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { waitUntilHealthy } from "../campaigns/linearizability/health.mjs";
import { freePorts } from "../compat/ports.mjs";
import { scaled } from "./timeouts.mjs";
import { waitFor } from "./wait-for.mjs";

/** A join or a leave moves 192 of the default 256 partitions. */
const moveWait = { timeoutMs: scaled(600_000), intervalMs: 500 };

export class ProcessCluster {
  nodes = [];
  #build;
  #directory;
  #env;
  #clients = [];

  /** `env` holds the nodes' settings. */
  constructor(build, directory, env = {}) {
    this.#env = env;
    this.#build = build;
    this.#directory = directory;
  }

  get addresses() {
    return this.nodes.map(({ address }) => address);
  }

  /** Describes a node without starting it. `flags` go to `serve`, and `nodeFlags` to Node. */
  createNode(port) {
    const address = `127.0.0.1:${port}`;
    const data = join(this.#directory, `node-${port}`);
    return { data, address, flags: ["--listen", address], nodeFlags: [] };
  }

  /** Starts new nodes. The first three bootstrap the cluster, and later ones join it. */
  async add(count, wait) {
    const added = await Promise.all((await freePorts(count)).map((port) => this.createNode(port)));
    this.nodes.push(...added);
    await this.#spawn(added);
    await this.waitUntilHealthy(wait);
  }

  /** Starts the nodes, and waits until the cluster is healthy. */
  async start(...nodes) {
    await this.#spawn(nodes);
    await this.waitUntilHealthy();
  }

  async #spawn(nodes) {
    const seeds = ["--bootstrap-expect", "3", "--join", this.addresses.slice(0, 3).join()];
    await Promise.all(
      nodes.map(async (node) => {
        const args = ["--data", node.data, ...node.flags, ...seeds];
        const { nodeFlags, onSpawn } = node;
        node.process = await this.#build.serve(args, { env: this.#env, nodeFlags, onSpawn });
      }),
    );
  }

  async stop(node, signal) {
    const code = await node.process.end(signal);
    appendFileSync(`${node.data}.log`, node.process.stderr);
    node.process = undefined;
    if (signal === "SIGTERM") assert.equal(code, 0, `the node in ${node.data} exited ${code}`);
  }

  /** `whileStopped` may use the node's data directory. */
  async restart(node, signal, whileStopped = () => {}) {
    await this.stop(node, signal);
    await whileStopped();
    await sleep(500);
    await this.start(node);
  }

  async restartEach() {
    for (const node of this.nodes) await this.restart(node, "SIGTERM");
  }

  wipe(node) {
    rmSync(node.data, { recursive: true });
  }

  /** Adds a node, and waits until it owns its partitions. */
  async join(client) {
    await this.add(1, moveWait);
    await waitFor(
      "the new node to own partitions",
      async () => {
        const { nodes, transfers } = await client.admin("status");
        return transfers === 0 && nodes.every(({ partitions }) => partitions > 0);
      },
      moveWait,
    );
  }

  /** Decommissions the node, and waits until its process has exited. */
  async leave(client, node) {
    await client.admin("leave", { node: node.address });
    await waitFor("the leaving node to exit", () => node.process.child.exitCode !== null, moveWait);
    await this.stop(node, "SIGTERM");
    this.nodes = this.nodes.filter((other) => other !== node);
    await this.waitUntilHealthy();
  }

  /** Every second client sends requests to any node, which then forwards them to the leader. */
  async connect(count, options = {}) {
    const { connect } = await this.#build.import();
    return Promise.all(
      Array.from({ length: count }, async (_, i) => {
        const routing = i % 2 === 0 ? "aware" : "any";
        const client = await connect(this.addresses, {
          ...options,
          valueEncoding: "utf8",
          routing,
        });
        this.#clients.push(client);
        return client;
      }),
    );
  }

  /** Freezes the nodes with SIGSTOP until `action` has finished. */
  async whileFrozen(nodes, action) {
    for (const node of nodes) node.process.child.kill("SIGSTOP");
    try {
      return await action();
    } finally {
      for (const node of nodes) node.process.child.kill("SIGCONT");
    }
  }

  async waitUntilHealthy(wait) {
    await waitUntilHealthy((await this.#build.import()).connect, this.addresses, wait);
  }

  async killAll() {
    const running = this.nodes.filter((node) => node.process !== undefined);
    await Promise.all(running.map((node) => this.stop(node, "SIGKILL")));
  }

  async close() {
    await this.killAll();
    await Promise.all(this.#clients.map((client) => client.close()));
  }
}
