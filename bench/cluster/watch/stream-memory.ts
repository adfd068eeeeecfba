/** The part of `bench watch` that compares the memory of idle streams with a bare HTTP server. */
import { setTimeout as sleep } from "node:timers/promises";
import { formatFigure } from "../../report/table.ts";
import { readProcessUsage } from "../process-usage.ts";
import { startServer } from "../servers.ts";
import { startConsumer } from "./consumer.ts";
import { withDeployment } from "./deployment.ts";
import type { Row, WatchSettings } from "./settings.ts";
import type { WatchStore } from "./stores.ts";

interface Memory {
  readonly addedMiB: number;
  readonly totalMiB: number;
}

export const streamMemoryColumns: Row = ["added MiB", "bare", "ratio", "total MiB", "bare"];

/** Keeps each response open after one event. */
const bareServerSource = `
  const server = require("node:http").createServer((request, response) => {
    response.writeHead(200, { "Content-Type": "text/event-stream" });
    response.write("event: ready\\ndata: {}\\n\\n");
  });
  server.listen(0, "127.0.0.1", () => console.log("127.0.0.1:" + server.address().port));`;

export async function streamMemoryRows(store: WatchStore, settings: WatchSettings): Promise<Row[]> {
  const bare = await measureBareServer(store, settings);
  const node = await withDeployment(store, settings, async (deployment) => {
    const { topic, write } = await deployment.openWriter();
    const pid = deployment.servers.pids[0]!;
    const beforeMiB = residentMiB(pid);
    const consumer = await deployment.startConsumer({ topic, count: settings.viewers });
    const memory = await memoryAfterIdling(pid, beforeMiB, settings);
    await write(0);
    await consumer.deliveries(1);
    return memory;
  });
  return [
    [
      `${store.name}, ${settings.viewers}`,
      ...[node.addedMiB, bare.addedMiB].map(formatFigure),
      bare.addedMiB > 0 ? (node.addedMiB / bare.addedMiB).toFixed(2) : "-",
      ...[node.totalMiB, bare.totalMiB].map(formatFigure),
    ],
  ];
}

async function measureBareServer(store: WatchStore, settings: WatchSettings): Promise<Memory> {
  const args = ["--input-type=commonjs", "--eval", bareServerSource];
  const server = startServer({ command: process.execPath, args, directory: settings.directory });
  try {
    const task = { store: store.name, endpoints: [await server.firstLine] };
    const beforeMiB = residentMiB(server.pid);
    const viewers = { topic: { name: "bare" }, count: settings.viewers };
    await using consumer = await startConsumer(task, viewers);
    const memory = await memoryAfterIdling(server.pid, beforeMiB, settings);
    await consumer.deliveries(0);
    return memory;
  } finally {
    await server.stop("SIGKILL");
  }
}

async function memoryAfterIdling(
  pid: number,
  beforeMiB: number,
  { idleSeconds }: WatchSettings,
): Promise<Memory> {
  await sleep(1000 * idleSeconds);
  const totalMiB = residentMiB(pid);
  return { addedMiB: totalMiB - beforeMiB, totalMiB };
}

function residentMiB(pid: number): number {
  return readProcessUsage(pid).residentBytes / 2 ** 20;
}
