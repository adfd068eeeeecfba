/**
 * Caps the number and the age of connections that have not authenticated yet. At a cap, a new
 * connection evicts the oldest one, so stalled handshakes cannot hold every slot.
 */

const pendingPerAddressMax = 256;
const pendingTotalMax = 2_048;
/** Minimum age before a connection can be evicted, so that handshakes can finish during a flood. */
const evictionAgeMsMin = 500;
const authTimeoutMs = 15_000;

interface PendingConnection {
  readonly address: string;
  readonly socket: { destroy(): unknown };
  readonly acceptedAt: number;
  readonly timer: NodeJS.Timeout;
}

/** Unauthenticated connections by connection ID, oldest first. */
type ConnectionsById = Map<string, PendingConnection>;

export class PendingConnections {
  readonly #byId: ConnectionsById = new Map();
  readonly #byAddress = new Map<string, ConnectionsById>();

  /** Tracks a new connection. Returns false at the limit; the caller must then close the socket. */
  add(id: string, address: string, socket: PendingConnection["socket"]): boolean {
    if (this.#byId.has(id)) return false;
    const group: ConnectionsById = this.#byAddress.get(address) ?? new Map();
    if (group.size >= pendingPerAddressMax && !this.#evictOldest(group)) return false;
    if (this.#byId.size >= pendingTotalMax && !this.#evictOldest(this.#byId)) return false;
    const timer = setTimeout(() => this.#evict(id), authTimeoutMs).unref();
    const pending = { address, socket, acceptedAt: performance.now(), timer };
    this.#byId.set(id, pending);
    this.#byAddress.set(address, group.set(id, pending));
    return true;
  }

  /** Stops tracking a connection that has authenticated or closed. */
  delete(id: string): void {
    const pending = this.#byId.get(id);
    if (pending === undefined) return;
    clearTimeout(pending.timer);
    this.#byId.delete(id);
    const group = this.#byAddress.get(pending.address);
    group?.delete(id);
    if (group?.size === 0) this.#byAddress.delete(pending.address);
  }

  close(): void {
    for (const id of this.#byId.keys()) this.#evict(id);
  }

  #evictOldest([oldest]: ConnectionsById): boolean {
    if (oldest === undefined) return false;
    const [id, { acceptedAt }] = oldest;
    if (performance.now() - acceptedAt < evictionAgeMsMin) return false;
    this.#evict(id);
    return true;
  }

  #evict(id: string): void {
    this.#byId.get(id)?.socket.destroy();
    this.delete(id);
  }
}
