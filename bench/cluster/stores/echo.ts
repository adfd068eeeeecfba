/**
 * Baseline stores that only echo messages over WebSocket. They show the highest possible throughput
 * for one network hop. One baseline sends a frame per message. The other sends all messages of an
 * event-loop turn in one frame.
 */
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import { startServer } from "../servers.ts";
import type { StoreAdapter, StoreClient } from "../store.ts";

interface Socket {
  binaryType: string;
  on(event: string, listener: (...args: never[]) => void): void;
  send(bytes: Uint8Array): void;
  terminate(): void;
}

interface WsModule {
  readonly WebSocket: new (url: string, options: object) => Socket;
}

/** Messages have a fixed size, so frames need no length prefixes. */
const messageBytes = 100;

export const echoStores: readonly StoreAdapter[] = [
  createEchoStore("(ws)", { isBatched: false }),
  createEchoStore("(ws-batched)", { isBatched: true }),
];

function createEchoStore(name: string, { isBatched }: { isBatched: boolean }): StoreAdapter {
  const frames = isBatched ? "one frame per event-loop turn" : "one frame per message";
  return {
    name,
    notes: [`echoes 100 bytes, ${frames}; upper bound for one network hop`],
    start: async (directory) => {
      const script = fileURLToPath(new URL("../bench/echo-server.js", import.meta.url));
      const server = startServer({ command: process.execPath, args: [script], directory });
      const endpoint = await server.firstLine;
      return { endpoints: [endpoint], pids: [server.pid], stop: () => server.stop() };
    },
    connect: ({ endpoints: [endpoint = ""] }) => connect(endpoint, { isBatched }),
  };
}

/** Size of the ring buffer of pending requests. Must exceed the number of callers. */
const pendingRequestsMax = 1 << 14;

async function connect(
  endpoint: string,
  { isBatched }: { isBatched: boolean },
): Promise<StoreClient> {
  const { WebSocket } = createRequire(import.meta.url)("ws") as WsModule;
  const socket = new WebSocket(`ws://${endpoint}`, {
    perMessageDeflate: false,
  });
  await new Promise<void>((resolve, reject) => {
    socket.on("open", resolve);
    socket.on("error", reject);
  });
  const waiting: ((bytes: number) => void)[] = [];
  let received = 0;
  socket.on("message", (frame: Buffer) => {
    for (let at = 0; at < frame.length; at += messageBytes) {
      waiting[received % pendingRequestsMax]?.(messageBytes);
      received += 1;
    }
  });
  let sent = 0;
  let batch: Buffer[] = [];
  const flush = (): void => {
    const frame = batch.length === 1 ? batch[0] : Buffer.concat(batch);
    batch = [];
    if (frame !== undefined) socket.send(frame);
  };
  const send = (message: Buffer): void => {
    if (!isBatched) socket.send(message);
    else if (batch.push(message) === 1) setImmediate(flush);
  };
  const message = Buffer.alloc(messageBytes, "x");
  const roundTrip = (): Promise<number> =>
    new Promise((resolve) => {
      waiting[sent % pendingRequestsMax] = resolve;
      sent += 1;
      send(message);
    });
  return {
    write: roundTrip,
    read: roundTrip,
    valueLength: (answer) => answer as number,
    close: async () => socket.terminate(),
  };
}
