/**
 * The cluster under test: `kvctl serve` processes, each behind a proxy, on the loopback interface
 * or in separate network namespaces.
 */
import { rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import type { Random } from "../../src/core/base/random.ts";
import type { Client, Status } from "../../src/index.ts";
import { certify, type Papers } from "./certificates.ts";
import { Links, type Place } from "./links.ts";
import { type Hub, hubHost } from "./namespaces.ts";
import { NodeProcess } from "./node-process.ts";
import { NodeProxy } from "./proxy.ts";
import { between } from "./schedule.ts";
import { SlowSyncs } from "./slow-syncs.ts";
import type { Undoing } from "./undoing.ts";
import { byProcess } from "./who-dials.ts";

export type Door = typeof import("../../src/index.ts");

export interface ClusterParts {
  /** Directory of the built package. */
  readonly package: string;
  readonly door: Door;
  readonly scratch: string;
  readonly random: Random;
  readonly isClosed: boolean;
  readonly hub: Hub | undefined;
  readonly undoing: Undoing;
  /** Returns the mount point for a node's data, or undefined to use `scratch`. */
  volumeOf(place: Place): string | undefined;
}

/** Small memtables and short intervals make compaction and tombstone GC happen within a run. */
const settings = {
  memtableBytes: 1 << 18,
  durability: "sync",
  logLevel: "info",
  tuning: {
    "cleanup.surveyMs": 500,
    "cleanup.intervalMs": 3_000,
    "cleanup.retryMs": 2_000,
    // As in production, this exceeds twice the longest request timeout.
    "cleanup.restMs": 12_000,
  },
};

const loopback = "127.0.0.1";
/** Below the ephemeral range, so the kernel does not reassign a port while its node is down. */
const ports = { low: 12_000, high: 30_000 };
export const copies = 3;

export class Cluster {
  readonly links = new Links();
  readonly nodes: NodeProcess[] = [];
  readonly #parts: ClusterParts;
  readonly #papers: Papers | undefined;
  readonly #proxies: NodeProxy[] = [];

  constructor(parts: ClusterParts) {
    this.#parts = parts;
    const hosts = [parts.hub === undefined ? loopback : hubHost];
    this.#papers = parts.isClosed
      ? certify(join(parts.scratch, "certs"), { hosts, package: parts.package })
      : undefined;
    writeFileSync(join(parts.scratch, "node.json"), JSON.stringify(settings));
    parts.undoing.add("stopping the nodes", () => {
      for (const node of this.nodes) node.abandon();
      for (const proxy of this.#proxies) proxy.close();
    });
  }

  /** Proxy addresses of the members. */
  get addresses(): readonly string[] {
    return this.present.map(({ place }) => this.addressOf(place));
  }

  addressOf(place: Place): string {
    return this.#proxies[place - 1]?.address ?? "";
  }

  /** Nodes that have not left the cluster, running or not. */
  get present(): readonly NodeProcess[] {
    return this.nodes.filter(({ state }) => state !== "gone");
  }

  get live(): readonly NodeProcess[] {
    return this.nodes.filter(({ state }) => state === "up");
  }

  /** Creates a node and its proxy without starting the node. */
  async add(): Promise<NodeProcess> {
    const { scratch, hub, random } = this.#parts;
    const place = this.nodes.length + 1;
    hub?.addNode(place);
    const host = hub === undefined ? loopback : hub.hostOf(place);
    const target = { host, port: hub === undefined ? await freePort(random) : 7_400 };
    const whoDials = hub?.whoDials ?? byProcess(() => this.#processes());
    const parts = { place, target, links: this.links, random, whoDials };
    const proxy = await NodeProxy.open({ ...parts, host: hub === undefined ? loopback : hubHost });
    this.#proxies.push(proxy);
    const volume = this.#parts.volumeOf(place) ?? scratch;
    const directory = join(volume, `n${place}`);
    const kvctl = join(this.#parts.package, "bin", "kvctl.js");
    const syncs = new SlowSyncs(join(scratch, `n${place}.sync-ms`));
    const started = [process.execPath, ...syncs.flags, kvctl, "serve", "--json"];
    const node = new NodeProcess({
      ...{ place, directory, syncs, logFile: join(scratch, `n${place}.log`) },
      program: [...(hub?.enter(place) ?? []), ...started],
      flags: [
        ...["--data", directory, "--listen", `${host}:${target.port}`],
        ...["--advertise", proxy.address, "--config", join(scratch, "node.json")],
        ...(this.#papers?.nodeFlags ?? (hub === undefined ? [] : ["--insecure"])),
      ],
    });
    this.nodes.push(node);
    return node;
  }

  #processes(): ReadonlyMap<Place, number> {
    const running = this.nodes.flatMap(({ place, pid }) =>
      pid === undefined ? [] : [[place, pid] as const],
    );
    return new Map(running);
  }

  /** Starts or restarts a node. A restarted node keeps its identity. */
  start(node: NodeProcess): void {
    const others = this.addresses.filter((address) => address !== this.addressOf(node.place));
    // Only node 1 bootstraps the cluster, and only on its first start.
    const isFounder = node.place === 1 && node.id === undefined;
    node.start(isFounder ? [] : others);
  }

  wipe(node: NodeProcess): void {
    rmSync(node.directory, { recursive: true, force: true, maxRetries: 3 });
  }

  connect(options: { readonly routing: "aware" | "any"; readonly timeoutMs: number }) {
    const tls = this.#papers?.client;
    return this.#parts.door.connect(this.addresses, { ...options, ...(tls && { tls }) });
  }

  /** Polls the status until `condition` holds. The timeout error includes the last result. */
  async until(
    client: Client,
    { msMax, holds }: { readonly msMax: number; holds(status: Status): boolean },
  ): Promise<void> {
    const giveUpAt = performance.now() + msMax;
    let seen: unknown;
    while (performance.now() < giveUpAt) {
      try {
        const status = (await client.admin("status", {}, { timeoutMs: 10_000 })) as Status;
        seen = status;
        if (holds(status)) return;
      } catch (error) {
        seen = error;
      }
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
    const said = seen instanceof Error ? seen.message : JSON.stringify(seen);
    throw new Error(`timed out after ${msMax} ms; last status: ${said}`);
  }
}

/** Whether all `size` nodes are live, no transfers or hints are pending, and replicas agree. */
export function isWell(status: Status, size: number): boolean {
  const { nodes, transfers, underReplicated, rebuilding, hintsPending, rootsAgree } = status;
  const isThere = nodes.length === size && nodes.every(({ live }) => live);
  const isStill = transfers + underReplicated + rebuilding + hintsPending === 0;
  return isThere && isStill && rootsAgree;
}

async function freePort(random: Random): Promise<number> {
  for (let attempt = 0; attempt < 100; attempt++) {
    const port = between(random, ports.low, ports.high);
    if (await isFree(port)) return port;
  }
  throw new Error("no free port was found");
}

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", () => resolve(false));
    server.listen({ host: loopback, port }, () => server.close(() => resolve(true)));
  });
}
