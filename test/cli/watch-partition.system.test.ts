/** Watches and listings on five real nodes, through a network partition in which clients reach every node. */
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { connect } from "../../src/index.ts";
import { startDev } from "./dev-process.ts";
import { kvctl, kvctlPath, scratch } from "./run-kvctl.ts";

interface Event {
  readonly type: string;
  readonly key?: string;
}

/** Returns an array that gets the events, until the watch or its cluster ends. */
function collect(source: AsyncIterable<Event>): Event[] {
  const events: Event[] = [];
  const consume = async (): Promise<void> => {
    for await (const event of source) events.push(event);
  };
  consume().catch((error: Error) => events.push({ type: error.message }));
  return events;
}

async function* jsonLines(stream: NodeJS.ReadableStream, prefix: string): AsyncIterable<Event> {
  for await (const line of createInterface(stream))
    if (line.startsWith(prefix)) yield JSON.parse(line.slice(prefix.length));
}

test("new keys on both sides of a partition give no delete in the client, over HTTP or in kvctl", async () => {
  const dev = startDev(scratch(), "--port", "0", "--nodes", "5");
  const endpoints: string[] = (await dev.nextResult()).endpoints;
  await using client = await connect(endpoints, { keyEncoding: "utf8" });
  const command = ["-e", endpoints.join(), "watch", "--prefix", "k", "--json"];
  const child = spawn(process.execPath, [kvctlPath, ...command]);
  onTestFinished(() => void child.kill("SIGKILL"));
  const stream = await fetch(`http://${endpoints[0]}/v1/watch?prefix=k`);
  const watches = [
    collect(client.watch({ prefix: "k" })),
    collect(jsonLines(Readable.fromWeb(stream.body!), "data: ")),
    collect(jsonLines(child.stdout, "")),
  ];
  const keysOf = (events: readonly Event[], wanted: string) =>
    new Set(events.filter(({ type }) => type === wanted).map(({ key }) => key));
  for (const events of watches) await expect.poll(() => keysOf(events, "ready").size).toBe(1);

  await dev.type("split 1,2,3 4,5");
  const keys = Array.from({ length: 40 }, (_, i) => `k${i}`);
  for (const [i, key] of keys.entries()) {
    const url = `http://${endpoints[i % 2 === 0 ? 0 : 3]}/v1/kv/${key}`;
    await expect.poll(async () => (await fetch(url, { method: "PUT", body: "v" })).ok).toBe(true);
  }
  const count = await kvctl(["-e", endpoints[0]!, "scan", "--count"]);
  expect(count.stderr).toMatch(/needs every partition.*node [1-5] is down, node [1-5] is down/s);

  await dev.type("heal");
  for (const events of watches) {
    await expect.poll(() => keysOf(events, "put")).toEqual(new Set(keys));
    expect(keysOf(events, "delete")).toEqual(new Set());
  }
});
