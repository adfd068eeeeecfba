/**
 * A TCP proxy that simulates a WAN link with latency and network partitions. A predicate reads the
 * first bytes of each connection to classify it as local or remote. Only remote connections are
 * delayed or cut.
 */
import { connect, createServer, type Server, type Socket } from "node:net";

type IsRemote = (head: string) => boolean;

export class WanProxy {
  readonly address: string;
  readonly #server: Server;
  readonly #target: { readonly host: string; readonly port: number };
  readonly #isRemote: IsRemote;
  readonly #remoteSockets = new Set<Socket>();
  readonly #sockets = new Set<Socket>();
  readonly #delayMs: number;
  #isCut = false;

  /** Starts a proxy that forwards to `target` (HOST:PORT) with a one-way latency of `delayMs`. */
  static async open(
    target: string,
    delayMs: number,
    isRemote: IsRemote = () => true,
  ): Promise<WanProxy> {
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    return new WanProxy(server, { target, delayMs, isRemote });
  }

  private constructor(
    server: Server,
    { target, delayMs, isRemote }: { target: string; delayMs: number; isRemote: IsRemote },
  ) {
    this.#server = server;
    this.#delayMs = delayMs;
    this.#isRemote = isRemote;
    const [host = "", port = ""] = target.split(":");
    this.#target = { host, port: Number(port) };
    const bound = server.address();
    const number = bound !== null && typeof bound === "object" ? bound.port : 0;
    this.address = `127.0.0.1:${number}`;
    server.on("connection", (socket) => {
      this.#track(socket);
      // Classify the connection by its first chunk, which holds all the HTTP request headers.
      socket.once("data", (head: Buffer) => this.#forward(socket, head));
    });
  }

  /** Drops all remote connections and rejects new ones until `heal` is called. */
  cut(): void {
    this.#isCut = true;
    for (const socket of this.#remoteSockets) socket.destroy();
  }

  heal(): void {
    this.#isCut = false;
  }

  async close(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #forward(inbound: Socket, head: Buffer): void {
    const isRemote = this.#isRemote(head.toString("latin1"));
    if (isRemote && this.#isCut) {
      inbound.destroy();
      return;
    }
    const upstream = connect(this.#target);
    this.#track(upstream);
    const delayMs = isRemote ? this.#delayMs : 0;
    // Timers with equal delays fire in creation order, which preserves byte order.
    const later = (act: () => void): void => {
      if (delayMs === 0) act();
      else setTimeout(act, delayMs);
    };
    for (const [from, to] of [
      [inbound, upstream],
      [upstream, inbound],
    ] as const) {
      if (isRemote) this.#remoteSockets.add(from);
      from.on("data", (bytes: Buffer) => later(() => to.write(bytes)));
      from.on("end", () => later(() => to.end()));
      from.on("close", () => later(() => to.destroy()));
    }
    later(() => upstream.write(head));
  }

  #track(socket: Socket): void {
    this.#sockets.add(socket);
    socket.setNoDelay(true);
    socket.on("error", () => {});
    socket.on("close", () => {
      this.#sockets.delete(socket);
      this.#remoteSockets.delete(socket);
    });
  }
}
