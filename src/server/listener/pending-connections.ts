/**
 * Caps the number and the age of connections that have not authenticated yet. At a cap, a new
 * connection evicts the oldest one, so stalled handshakes cannot hold every slot.
 */
import {
  clearTimeout,
  performance,
  setTimeout,
} from "../../../native-free-engine/base/real-timers.ts";

const pendingPerAddressMax = 256;
/** The cap once an address has authenticated over HTTP. Pools open hundreds of connections at once. */
const pendingPerKnownAddressMax = 1_024;
const pendingTotalMax = 2_048;
/** Minimum age before a connection can be evicted, so that handshakes can finish during a flood. */
const evictionAgeMsMin = 500;
const authTimeoutMs = 15_000;

interface PendingConnection {
  readonly address: string;
  readonly socket: { readonly bytesRead?: number; destroy(): unknown };
  evictableAt: number;
  timer: NodeJS.Timeout;
}

/** Unauthenticated connections by connection ID, oldest first. */
type ConnectionsById = Map<string, PendingConnection>;

export class PendingConnections {
  readonly #byId: ConnectionsById = new Map();
  readonly #byAddress = new Map<string, ConnectionsById>();
  readonly #knownAddressGroups = new WeakSet<ConnectionsById>();

  /** Tracks a new connection. Returns false at the limit; the caller must then close the socket. */
  add(id: string, address: string, socket: PendingConnection["socket"]): boolean {
    if (this.#byId.has(id)) return false;
    const group: ConnectionsById = this.#byAddress.get(address) ?? new Map();
    const groupMax = this.#knownAddressGroups.has(group)
      ? pendingPerKnownAddressMax
      : pendingPerAddressMax;
    if (group.size >= groupMax && !this.evictOldest(group)) return false;
    if (this.#byId.size >= pendingTotalMax && !this.evictOldest()) return false;
    const timer = setTimeout(() => this.#evict(id), authTimeoutMs).unref();
    const pending = { address, socket, evictableAt: performance.now() + evictionAgeMsMin, timer };
    this.#byId.set(id, pending);
    this.#byAddress.set(address, group.set(id, pending));
    return true;
  }

  /** Gives a pending connection `timeoutMs` more. At a cap, it can be evicted at any age. */
  extend(id: string, timeoutMs: number): void {
    const pending = this.#byId.get(id);
    if (pending === undefined) return;
    clearTimeout(pending.timer);
    pending.timer = setTimeout(() => this.#evict(id), timeoutMs).unref();
    pending.evictableAt = 0;
  }

  /** Whether a pending connection has received no byte, not even of a TLS handshake. */
  isSilent(id: string): boolean {
    return this.#byId.get(id)?.socket.bytesRead === 0;
  }

  /** Like `delete`, and raises the cap of the connection's address until it has none pending. */
  deleteAndRaiseCap(id: string): void {
    const pending = this.#byId.get(id);
    const group = pending && this.#byAddress.get(pending.address);
    if (group !== undefined) this.#knownAddressGroups.add(group);
    this.delete(id);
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

  /** Closes the oldest connection, by default of any address. Returns false if none is old enough. */
  evictOldest([oldest]: ConnectionsById = this.#byId): boolean {
    if (oldest === undefined) return false;
    const [id, { evictableAt }] = oldest;
    if (performance.now() < evictableAt) return false;
    this.#evict(id);
    return true;
  }

  #evict(id: string): void {
    this.#byId.get(id)?.socket.destroy();
    this.delete(id);
  }
}
