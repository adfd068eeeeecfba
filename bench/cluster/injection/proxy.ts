/**
 * A TCP proxy that runs in front of a node. The node advertises the proxy's address, so all its
 * inbound connections pass through the proxy. The proxy identifies the source of each connection
 * and applies the faults of that link (links.ts). It buffers up to 4 MiB per direction, then
 * applies backpressure.
 */
import { connect, createServer, type Server, type Socket } from "node:net";
import type { DirectedLink, HostId, LinkTable, ProxiedConnection } from "./links.ts";

interface Random {
  below(limit: number): number;
}

export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

/** Identifies the host that opened an accepted connection. It must put back any bytes that it reads. */
export type SourceResolver = (
  remote: Endpoint,
  local: Endpoint,
  socket: Socket,
) => HostId | Promise<HostId>;

export interface NodeProxyOptions {
  readonly hostId: HostId;
  readonly host: string;
  /** The node's listen address. */
  readonly target: Endpoint;
  readonly links: LinkTable;
  readonly random: Random;
  readonly resolveSource: SourceResolver;
}

const bufferedBytesMax = 4 << 20;
/** Connections take turns of this length on a link of limited bandwidth. */
const turnMs = 5;

export class NodeProxy {
  readonly #options: NodeProxyOptions;
  readonly #server: Server;
  readonly #relays = new Set<Relay>();

  static async open(options: NodeProxyOptions): Promise<NodeProxy> {
    const proxy = new NodeProxy(options);
    const { host } = options;
    await new Promise<void>((resolve, reject) => {
      proxy.#server.once("error", reject);
      proxy.#server.listen({ host, port: 0 }, resolve);
    });
    proxy.#server.on("error", () => undefined);
    return proxy;
  }

  private constructor(options: NodeProxyOptions) {
    this.#options = options;
    this.#server = createServer({ noDelay: true }, (socket) => {
      socket.on("error", () => undefined);
      this.#accept(socket).catch(() => socket.destroy());
    });
  }

  get address(): string {
    const address = this.#server.address();
    if (typeof address !== "object" || address === null) return "";
    return `${address.address}:${address.port}`;
  }

  close(): void {
    this.#server.close();
    for (const relay of [...this.#relays]) relay.reset();
  }

  async #accept(downstream: Socket): Promise<void> {
    const { hostId, target, links, random, resolveSource } = this.#options;
    const { remoteAddress = "", remotePort = 0, localAddress = "", localPort = 0 } = downstream;
    const from = await resolveSource(
      { host: remoteAddress, port: remotePort },
      { host: localAddress, port: localPort },
      downstream,
    );
    if (downstream.destroyed || !this.#server.listening) {
      downstream.destroy();
      return;
    }
    const relay = new Relay({
      link: { from, to: hostId },
      downstream,
      target,
      links,
      random,
      onClose: () => {
        links.delete(relay);
        this.#relays.delete(relay);
      },
    });
    links.add(relay);
    this.#relays.add(relay);
    relay.onLinkChange();
  }
}

interface RelayOptions {
  readonly link: DirectedLink;
  readonly downstream: Socket;
  readonly target: Endpoint;
  readonly links: LinkTable;
  readonly random: Random;
  onClose(): void;
}

/** One connection through a proxy. */
class Relay implements ProxiedConnection {
  readonly link: DirectedLink;
  readonly #options: RelayOptions;
  #upstream: Socket | undefined;
  #pipes: readonly Pipe[] = [];
  #isClosed = false;

  constructor(options: RelayOptions) {
    this.link = options.link;
    this.#options = options;
    options.downstream.pause();
    options.downstream.once("close", () => this.#onSocketClose());
  }

  onLinkChange(): void {
    // Do not connect to the node while the link to it is cut.
    const { from, to } = this.link;
    const { links } = this.#options;
    if (this.#isClosed || (this.#upstream === undefined && links.isCut({ from, to }))) return;
    if (this.#upstream === undefined) this.#connect();
    for (const pipe of this.#pipes) pipe.pump();
  }

  reset(): void {
    for (const socket of [this.#options.downstream, this.#upstream]) {
      // Resetting a socket during its shutdown leaks the handle, and Node then cannot exit.
      if (socket?.writableEnded) socket.destroy();
      else socket?.resetAndDestroy();
    }
    this.#onSocketClose();
  }

  blackhole(): void {
    for (const pipe of this.#pipes) pipe.blackhole();
  }

  #connect(): void {
    const { downstream, target, links, random } = this.#options;
    const { from, to } = this.link;
    const upstream = connect({ ...target, noDelay: true });
    this.#upstream = upstream;
    // If the node refuses the connection, reset the socket of the connecting host.
    upstream.on("error", () => {
      if (this.#pipes.length === 0) downstream.resetAndDestroy();
    });
    upstream.once("close", () => this.#onSocketClose());
    upstream.once("connect", () => {
      if (this.#isClosed) return;
      this.#pipes = [
        new Pipe({ source: downstream, sink: upstream, link: { from, to }, links, random }),
        new Pipe({
          source: upstream,
          sink: downstream,
          link: { from: to, to: from },
          links,
          random,
        }),
      ];
      downstream.resume();
    });
  }

  /**
   * Called when either socket closes. Releases the connection once both sockets are closed. `Pipe`
   * closes the other socket, so link faults delay the close in the same way as data.
   */
  #onSocketClose(): void {
    const { downstream, onClose } = this.#options;
    const isWaiting = this.#pipes.length === 0;
    if (isWaiting) this.#upstream?.destroy();
    const isUpstreamClosed = this.#upstream === undefined || this.#upstream.destroyed;
    if (this.#isClosed || !downstream.destroyed || !isUpstreamClosed) return;
    this.#isClosed = true;
    onClose();
  }
}

interface PipeOptions {
  readonly source: Socket;
  readonly sink: Socket;
  readonly link: DirectedLink;
  readonly links: LinkTable;
  readonly random: Random;
}

interface Chunk {
  readonly dueAt: number;
  /** The data to forward, or undefined at the end of the stream. */
  readonly bytes: Buffer | undefined;
  /** Whether `dueAt` includes the transmission time. */
  readonly isReserved?: boolean;
}

/** One direction of a connection. */
class Pipe {
  readonly #options: PipeOptions;
  readonly #queue: Chunk[] = [];
  #bufferedBytes = 0;
  #timer: NodeJS.Timeout | undefined;
  #isBlackholed = false;

  constructor(options: PipeOptions) {
    this.#options = options;
    const { source, sink } = options;
    source.on("data", (bytes: Buffer) => this.#enqueue(bytes));
    source.once("close", () => this.#enqueue(undefined));
    if (source.destroyed) this.#enqueue(undefined);
    sink.on("drain", () => this.pump());
    sink.once("close", () => clearTimeout(this.#timer));
  }

  blackhole(): void {
    this.#isBlackholed = true;
    this.#queue.length = 0;
    this.#bufferedBytes = 0;
    clearTimeout(this.#timer);
    this.#options.source.resume();
  }

  pump(): void {
    const { source, sink, link, links } = this.#options;
    clearTimeout(this.#timer);
    if (links.isCut(link) || sink.destroyed) return;
    for (let first = this.#queue[0]; first !== undefined; first = this.#queue[0]) {
      const waitMs = first.dueAt - performance.now();
      if (waitMs > 0) {
        this.#timer = setTimeout(() => this.pump(), waitMs);
        return;
      }
      if (sink.writableNeedDrain) return;
      const isLimited = Number.isFinite(links.qualityOf(link).bytesPerSecond);
      if (isLimited && first.bytes !== undefined && !first.isReserved) {
        this.#reserveTurn();
        continue;
      }
      this.#queue.shift();
      if (first.bytes === undefined) sink.end();
      else {
        this.#bufferedBytes -= first.bytes.length;
        sink.write(first.bytes);
      }
    }
    if (source.isPaused()) source.resume();
  }

  /** Replaces the due bytes that fit in one turn with a chunk that is due once it is transmitted. */
  #reserveTurn(): void {
    const { link, links } = this.#options;
    const now = performance.now();
    const parts: Buffer[] = [];
    let room = Math.ceil((links.qualityOf(link).bytesPerSecond * turnMs) / 1_000);
    let readyAt = now;
    for (let first = this.#queue[0]; room > 0 && first !== undefined; first = this.#queue[0]) {
      const { dueAt, bytes } = first;
      if (bytes === undefined || dueAt > now) break;
      parts.push(bytes.subarray(0, room));
      if (bytes.length > room) this.#queue[0] = { dueAt, bytes: bytes.subarray(room) };
      else this.#queue.shift();
      room -= bytes.length;
      readyAt = dueAt;
    }
    const bytes = Buffer.concat(parts);
    const dueAt = links.reserve(link, bytes.length, readyAt, now);
    this.#queue.unshift({ dueAt, bytes, isReserved: true });
  }

  #enqueue(bytes: Buffer | undefined): void {
    if (this.#isBlackholed) return;
    const { source, link, links, random } = this.#options;
    const { delayMs, jitterMs, corruptOneIn } = links.qualityOf(link);
    const length = bytes?.length ?? 0;
    const dueAt = performance.now() + delayMs + random.below(jitterMs + 1);
    if (bytes !== undefined && corruptOneIn > 0 && random.below(corruptOneIn) === 0) {
      const at = random.below(length);
      bytes[at] = (bytes[at] ?? 0) ^ (1 << random.below(8));
    }
    this.#queue.push({ dueAt, bytes });
    this.#bufferedBytes += length;
    if (this.#bufferedBytes > bufferedBytesMax) source.pause();
    this.pump();
  }
}
