/** A cluster of `kvctl serve` processes on loopback. Each node's log is saved beside its data. */
import assert from "node:assert/strict";
import { appendFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { freePorts } from "../../compat/ports.mjs";
import { waitUntilHealthy } from "./health.mjs";

export class ProcessCluster {
  nodes = [];
  #build;
  #directory;

  constructor(build, directory) {
    this.#build = build;
    this.#directory = directory;
  }

  get addresses() {
    return this.nodes.map(({ address }) => address);
  }

  /** Starts new nodes. The first three bootstrap the cluster, and later ones join it. */
  async add(count) {
    const added = (await freePorts(count)).map((port) => ({
      data: join(this.#directory, `node-${port}`),
      address: `127.0.0.1:${port}`,
    }));
    this.nodes.push(...added);
    await this.start(...added);
  }

  /** Starts the nodes, and waits until the cluster is healthy. */
  async start(...nodes) {
    const seeds = ["--bootstrap-expect", "3", "--join", this.addresses.slice(0, 3).join()];
    const env = { EVERWRITE_PARTITIONS: "16" };
    await Promise.all(
      nodes.map(async (node) => {
        const args = ["--data", node.data, "--listen", node.address, ...seeds];
        node.process = await this.#build.serve(args, { env });
      }),
    );
    await this.waitUntilHealthy();
  }

  async stop(node, signal) {
    const code = await node.process.end(signal);
    appendFileSync(`${node.data}.log`, node.process.stderr);
    node.process = undefined;
    if (signal === "SIGTERM") assert.equal(code, 0, `the node in ${node.data} exited ${code}`);
  }

  wipe(node) {
    rmSync(node.data, { recursive: true });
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

  async waitUntilHealthy() {
    await waitUntilHealthy((await this.#build.import()).connect, this.addresses);
  }

  async killAll() {
    const running = this.nodes.filter((node) => node.process !== undefined);
    await Promise.all(running.map((node) => this.stop(node, "SIGKILL")));
  }
}
