/**
 * The state of the directed network links between hosts. Host 0 represents all clients, and every
 * other host is a node. A cut link holds bytes back until it heals. As in TCP, bytes are never lost
 * from the middle of a stream.
 */

export type HostId = number;
export const clientHostId: HostId = 0;

export interface LinkQuality {
  readonly delayMs: number;
  readonly jitterMs: number;
  readonly bytesPerSecond: number;
  /** On average, one in this many chunks gets a bit flip. 0 disables corruption. */
  readonly corruptOneIn: number;
}

export const perfectQuality: LinkQuality = {
  delayMs: 0,
  jitterMs: 0,
  bytesPerSecond: Number.POSITIVE_INFINITY,
  corruptOneIn: 0,
};

export interface DirectedLink {
  readonly from: HostId;
  readonly to: HostId;
}

export interface ProxiedConnection {
  /** The link from the host that opened the connection to the host that accepted it. */
  readonly link: DirectedLink;
  onLinkChange(): void;
  /** Sends a TCP reset to both ends. */
  reset(): void;
  /** Discards all further traffic without closing either end. */
  blackhole(): void;
}

/** A sender whose timer fired late may use this much of the link's past idle time. */
const catchUpMsMax = 50;

export class LinkTable {
  readonly #busyUntil = new Map<string, number>();
  readonly #cuts = new Set<string>();
  readonly #quality = new Map<string, LinkQuality>();
  readonly #connections = new Set<ProxiedConnection>();

  add(connection: ProxiedConnection): void {
    this.#connections.add(connection);
  }

  delete(connection: ProxiedConnection): void {
    this.#connections.delete(connection);
  }

  isCut(link: DirectedLink): boolean {
    return this.#cuts.has(linkKey(link));
  }

  qualityOf(link: DirectedLink): LinkQuality {
    return this.#quality.get(linkKey(link)) ?? perfectQuality;
  }

  /**
   * Reserves bandwidth for `bytes` that have waited since `readyAt`, and returns the time at which
   * they are transmitted. All connections on a link share its bandwidth.
   */
  reserve(link: DirectedLink, bytes: number, readyAt: number, now: number): number {
    const startAt = Math.max(this.#busyUntil.get(linkKey(link)) ?? 0, readyAt, now - catchUpMsMax);
    const endAt = startAt + (1_000 * bytes) / this.qualityOf(link).bytesPerSecond;
    this.#busyUntil.set(linkKey(link), endAt);
    return endAt;
  }

  cut(links: readonly DirectedLink[]): void {
    for (const link of links) this.#cuts.add(linkKey(link));
  }

  /**
   * Restores cut links. With `reset`, also resets their TCP connections, like a router that lost
   * its state.
   */
  heal(links: readonly DirectedLink[], { reset }: { readonly reset: boolean }): void {
    for (const link of links) this.#cuts.delete(linkKey(link));
    if (reset) this.reset(links);
    this.#notifyConnections();
  }

  /** Resets the open TCP connections of the links. */
  reset(links: readonly DirectedLink[]): void {
    for (const link of links)
      for (const connection of this.#connectionsOn(link)) connection.reset();
  }

  setQuality(links: readonly DirectedLink[], quality: LinkQuality): void {
    for (const link of links) this.#quality.set(linkKey(link), quality);
  }

  resetQuality(links: readonly DirectedLink[]): void {
    for (const link of links) this.#quality.delete(linkKey(link));
    this.#notifyConnections();
  }

  /** Makes the link's open connections discard all traffic. Returns the number of connections. */
  blackhole(link: DirectedLink): number {
    const connections = this.#connectionsOn(link);
    for (const connection of connections) connection.blackhole();
    return connections.length;
  }

  healAll(): void {
    this.#cuts.clear();
    this.#quality.clear();
    this.#notifyConnections();
  }

  #notifyConnections(): void {
    for (const connection of [...this.#connections]) connection.onLinkChange();
  }

  #connectionsOn({ from, to }: DirectedLink): readonly ProxiedConnection[] {
    return [...this.#connections].filter(({ link }) => link.from === from && link.to === to);
  }
}

/** Returns the links from every host in `left` to every host in `right`. */
export function linksBetween(left: readonly HostId[], right: readonly HostId[]): DirectedLink[] {
  return left.flatMap((from) => right.map((to) => ({ from, to })));
}

function linkKey({ from, to }: DirectedLink): string {
  return `${from}>${to}`;
}
