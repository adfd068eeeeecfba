/**
 * Caps the number and the age of connections that have not authenticated yet. At a cap, a new
 * connection evicts the oldest one, so stalled handshakes cannot hold every slot.
 */

const perAddressMax = 256;
const totalMax = 2_048;
/** Minimum age at which a connection can be evicted, so that handshakes can finish in a flood. */
const graceMs = 500;
const timeoutMs = 15_000;

interface Pending {
  readonly address: string;
  readonly socket: { destroy(): unknown };
  readonly acceptedAt: number;
  readonly timer: NodeJS.Timeout;
}

/** Unauthenticated connections by connection ID, oldest first. */
type Group = Map<string, Pending>;

export class PendingConnections {
  readonly #all: Group = new Map();
  readonly #byAddress = new Map<string, Group>();

  /** Tracks a new connection. Returns false at the limit; the caller must then close the socket. */
  add(id: string, address: string, socket: Pending["socket"]): boolean {
    if (this.#all.has(id)) return false;
    const group: Group = this.#byAddress.get(address) ?? new Map();
    if (group.size >= perAddressMax && !this.#evictOldest(group)) return false;
    if (this.#all.size >= totalMax && !this.#evictOldest(this.#all)) return false;
    const timer = setTimeout(() => this.#evict(id), timeoutMs).unref();
    const pending = { address, socket, acceptedAt: performance.now(), timer };
    this.#all.set(id, pending);
    this.#byAddress.set(address, group.set(id, pending));
    return true;
  }

  /** Stops tracking a connection that has authenticated or closed. */
  delete(id: string): void {
    const pending = this.#all.get(id);
    if (pending === undefined) return;
    clearTimeout(pending.timer);
    this.#all.delete(id);
    const group = this.#byAddress.get(pending.address);
    group?.delete(id);
    if (group?.size === 0) this.#byAddress.delete(pending.address);
  }

  close(): void {
    for (const id of this.#all.keys()) this.#evict(id);
  }

  #evictOldest([oldest]: Group): boolean {
    if (oldest === undefined) return false;
    const [id, { acceptedAt }] = oldest;
    if (performance.now() - acceptedAt < graceMs) return false;
    this.#evict(id);
    return true;
  }

  #evict(id: string): void {
    this.#all.get(id)?.socket.destroy();
    this.delete(id);
  }
}
