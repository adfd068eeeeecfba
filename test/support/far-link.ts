/**
 * A TCP proxy that simulates a WAN link with latency and network partitions. A predicate classifies
 * each connection by its first bytes; local connections are never delayed or cut.
 */
import { connect, createServer, type Server, type Socket } from "node:net";

type IsFar = (head: string) => boolean;

export class FarLink {
  readonly address: string;
  readonly #server: Server;
  readonly #target: { readonly host: string; readonly port: number };
  readonly #isFar: IsFar;
  readonly #far = new Set<Socket>();
  readonly #all = new Set<Socket>();
  readonly #delayMs: number;
  #isCut = false;

  /** `target` is HOST:PORT. `delayMs` is the one-way latency. */
  static async open(target: string, delayMs: number, isFar: IsFar = () => true): Promise<FarLink> {
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    return new FarLink(server, { target, delayMs, isFar });
  }

  private constructor(
    server: Server,
    { target, delayMs, isFar }: { target: string; delayMs: number; isFar: IsFar },
  ) {
    this.#server = server;
    this.#delayMs = delayMs;
    this.#isFar = isFar;
    const [host = "", port = ""] = target.split(":");
    this.#target = { host, port: Number(port) };
    const bound = server.address();
    const number = bound !== null && typeof bound === "object" ? bound.port : 0;
    this.address = `127.0.0.1:${number}`;
    server.on("connection", (socket) => {
      this.#follow(socket);
      // The request headers fit in the first packet.
      socket.once("data", (head: Buffer) => this.#join(socket, head));
    });
  }

  /** Drops all remote connections and rejects new ones until `heal` is called. */
  cut(): void {
    this.#isCut = true;
    for (const socket of this.#far) socket.destroy();
  }

  mend(): void {
    this.#isCut = false;
  }

  async close(): Promise<void> {
    for (const socket of this.#all) socket.destroy();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #join(here: Socket, head: Buffer): void {
    const isFar = this.#isFar(head.toString("latin1"));
    if (isFar && this.#isCut) {
      here.destroy();
      return;
    }
    const there = connect(this.#target);
    this.#follow(there);
    const delayMs = isFar ? this.#delayMs : 0;
    // Timers with equal delays fire in creation order, which preserves byte order.
    const later = (act: () => void): void => {
      if (delayMs === 0) act();
      else setTimeout(act, delayMs);
    };
    for (const [from, to] of [
      [here, there],
      [there, here],
    ] as const) {
      if (isFar) this.#far.add(from);
      from.on("data", (bytes: Buffer) => later(() => to.write(bytes)));
      from.on("end", () => later(() => to.end()));
      from.on("close", () => later(() => to.destroy()));
    }
    later(() => there.write(head));
  }

  #follow(socket: Socket): void {
    this.#all.add(socket);
    socket.setNoDelay(true);
    socket.on("error", () => {});
    socket.on("close", () => {
      this.#all.delete(socket);
      this.#far.delete(socket);
    });
  }
}
