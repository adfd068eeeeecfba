/** Opens copies of the fixtures with the current build. */
import { chmodSync, cpSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import net from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeEach, expect, onTestFinished, vi } from "vitest";
import { openLocalEngine } from "../../native-free-engine/open-local.ts";
import type { Bucket, Client, NodeConfig } from "../../src/index.ts";
import type { Versions } from "../../src/model/versions/versions.ts";
import { storedRecordsOf } from "../store/entry-checks.ts";
import { sized } from "../support/test-size.ts";
import { replaceWallClock } from "../support/wall-clock.mjs";
import { Build } from "./build.mjs";
import { freePorts } from "./ports.mjs";

const realNow = Date.now;
let clockOffsetMs = 0;
replaceWallClock(() => realNow() + clockOffsetMs);

export const everwrite = await new Build().import();

// Register the mock cleanup first. Cleanup hooks run in reverse order, so the mocks stay in place
// until every node has closed.
beforeEach(() => {
  clockOffsetMs = 0;
  onTestFinished(() => void vi.restoreAllMocks());
});

export function fixturesOf(version: string): string {
  return join(import.meta.dirname, "fixtures", version);
}

export const dayMs = 86_400_000;

// The fixtures were written just after midnight on 2020-01-01, with TTLs of one day.
export const beforeExpiry = "2020-01-01T23:00:00Z";
export const dates = [
  { date: beforeExpiry, expired: false },
  { date: "2020-01-02T01:00:00Z", expired: true },
];

/** Counts the matching records in a stopped node's directory. */
export async function countRecords(
  directory: string,
  matches: (versions: Versions) => boolean,
): Promise<number> {
  await using engine = await openLocalEngine(directory, { readOnly: true });
  let count = 0;
  for await (const { versions } of storedRecordsOf(engine)) if (matches(versions)) count += 1;
  return count;
}

export async function expectBucket(
  bucket: Bucket,
  expected: Record<string, string[]>,
  r = 3,
  scanOptions: { r?: number } = {},
): Promise<void> {
  const scanned: Record<string, string[]> = {};
  for await (const [key, { values }] of bucket.scan(scanOptions))
    scanned[text(key)] = texts(values);
  expect(scanned).toEqual(expected);
  const found = await bucket.getMany(Object.keys(expected).map(bytes), { r });
  expect(found.map(({ values }) => texts(values))).toEqual(Object.values(expected));
}

/**
 * Copies the node directories and returns their parent and a function that starts one node. They are
 * bound to ports 27401 to 27403, which may be in use. Each node advertises its recorded port but
 * listens on a free one, and this process redirects its outgoing connections.
 */
export async function prepareCluster(fixtures: string, name = "cluster") {
  const directory = copyFixture(fixtures, name);
  const ports = await freePorts(3);
  const original = net.connect;
  vi.spyOn(net, "connect").mockImplementation((...args: unknown[]) => {
    const options = args[0] as net.TcpNetConnectOpts;
    return original({ ...options, port: ports[Number(options.port) - 27_401]! });
  });
  const start = (id: number, folder = `node-${id}`) =>
    startNode({
      data: join(directory, folder),
      listen: `127.0.0.1:${ports[id - 1]}`,
      advertise: `127.0.0.1:${27_400 + id}`,
    });
  return { directory, start };
}

export async function startNode(config: NodeConfig) {
  const node = await everwrite.startNode({ ...config, redis: "127.0.0.1:0" });
  onTestFinished(() => node.close());
  return node;
}

export async function connect(endpoints: string, options?: object): Promise<Client> {
  const client = await everwrite.connect(endpoints, { timeoutMs: 60_000, ...options });
  onTestFinished(() => client.close());
  return client;
}

/** Starts an empty node, as the target of an import. Every partition adds to the cost of a scan. */
export function startEmptyNode() {
  const partitions = sized({ short: 8, long: 256 });
  return startNode({ data: temporaryDirectory(), listen: "127.0.0.1:0", partitions });
}

/** Sets the clock of this thread to `date`, from which it advances in real time. */
export function setClock(date: string): void {
  clockOffsetMs = Date.parse(date) - realNow();
}

/**
 * Copies a fixture to a temporary directory and returns its path. Sets owner-only permissions,
 * which Git does not preserve.
 */
export function copyFixture(fixtures: string, name: string): string {
  const directory = temporaryDirectory();
  cpSync(join(fixtures, name), directory, { recursive: true });
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    chmodSync(join(entry.parentPath, entry.name), entry.isDirectory() ? 0o700 : 0o600);
  }
  return directory;
}

export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), "everwrite-compat-"));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/**
 * Decodes bytes as Latin-1, which maps each byte to one character, so that binary data compares
 * exactly.
 */
export function text(value: Uint8Array): string {
  return Buffer.from(value).toString("latin1");
}

export function texts(values: readonly Uint8Array[]): string[] {
  return values.map(text).sort();
}

export function bytes(value: string): Uint8Array {
  return Buffer.from(value, "latin1");
}
