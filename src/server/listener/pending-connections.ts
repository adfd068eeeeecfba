/**
 * Caps the number and the age of connections that have not authenticated yet. At a cap, a new
 * connection evicts the oldest one, so stalled handshakes cannot hold every slot.
 *
 * A proxy reconnects all its streams before it sends the first request. An address may therefore
 * exceed its cap once, for a short time, in slots that any other connection can take.
 */
import {
  clearTimeout,
  performance,
  setTimeout,
} from "../../../native-free-engine/base/real-timers.ts";

const pendingPerAddressMax = 256;
/** The cap during a burst, and once an address has authenticated over HTTP. */
const raisedPerAddressMax = 1_024;
const burstMs = 2_000;
const pendingTotalMax = 2_048;
/** Minimum age before a connection can be evicted, so that handshakes can finish during a flood. */
const evictionAgeMsMin = 500;
const authTimeoutMs = 15_000;

interface PendingConnection {
  readonly group: AddressGroup;
  readonly socket: { readonly bytesRead?: number; destroy(): unknown };
  readonly onDelete: (() => void) | undefined;
  evictableAt: number;
  timer: NodeJS.Timeout;
}

/** Unauthenticated connections by connection ID, oldest first. */
type ConnectionsById = Map<string, PendingConnection>;

/** Exists while the address has pending connections. */
interface AddressGroup {
  readonly address: string;
  readonly connections: ConnectionsById;
  /** `capped` follows a burst in which no connection authenticated. */
  state: "new" | "burst" | "capped" | "known";
}

export class PendingConnections {
  readonly #byId: ConnectionsById = new Map();
  readonly #byAddress = new Map<string, AddressGroup>();
  /** The timer that ends each burst. */
  readonly #bursts = new Map<AddressGroup, NodeJS.Timeout>();

  /**
   * Tracks a new connection, and calls `onDelete` when it stops being pending. Returns false at the
   * limit; the caller must then close the socket.
   */
  add(
    id: string,
    address: string,
    socket: PendingConnection["socket"],
    onDelete?: () => void,
  ): boolean {
    if (this.#byId.has(id)) return false;
    const group: AddressGroup = this.#byAddress.get(address) ?? {
      address,
      connections: new Map(),
      state: "new",
    };
    const { connections } = group;
    const isFull = (): boolean => this.#byId.size >= pendingTotalMax;
    const isRaised = group.state === "known" || (group.state !== "capped" && !isFull());
    const groupMax = isRaised ? raisedPerAddressMax : pendingPerAddressMax;
    if (connections.size >= groupMax && !this.#evictOldest(connections)) return false;
    if (isFull() && !this.evictOne()) return false;
    const timer = setTimeout(() => this.#evict(id), authTimeoutMs).unref();
    const evictableAt = performance.now() + evictionAgeMsMin;
    const pending = { group, socket, onDelete, evictableAt, timer };
    this.#byId.set(id, pending);
    connections.set(id, pending);
    this.#byAddress.set(address, group);
    if (group.state === "new" && connections.size > pendingPerAddressMax) this.#startBurst(group);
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
    const group = this.#byId.get(id)?.group;
    if (group !== undefined) this.#endBurst(group, "known");
    this.delete(id);
  }

  /** Stops tracking a connection that has authenticated or closed. */
  delete(id: string): void {
    const pending = this.#byId.get(id);
    if (pending === undefined) return;
    clearTimeout(pending.timer);
    this.#byId.delete(id);
    const { group, onDelete } = pending;
    group.connections.delete(id);
    if (group.connections.size === 0) {
      this.#byAddress.delete(group.address);
      this.#endBurst(group, "new");
    }
    onDelete?.();
  }

  close(): void {
    for (const id of this.#byId.keys()) this.#evict(id);
  }

  /** Closes a connection of a burst, or else the oldest. Returns false if that is not old enough. */
  evictOne(): boolean {
    for (const { connections } of this.#bursts.keys())
      if (connections.size > pendingPerAddressMax)
        return this.#evictOldest(connections, Number.POSITIVE_INFINITY);
    return this.#evictOldest(this.#byId);
  }

  #startBurst(group: AddressGroup): void {
    const end = (): void => {
      this.#endBurst(group, "capped");
      while (group.connections.size > pendingPerAddressMax)
        this.#evictOldest(group.connections, Number.POSITIVE_INFINITY);
    };
    group.state = "burst";
    this.#bursts.set(group, setTimeout(end, burstMs).unref());
  }

  #endBurst(group: AddressGroup, state: AddressGroup["state"]): void {
    clearTimeout(this.#bursts.get(group));
    this.#bursts.delete(group);
    group.state = state;
  }

  #evictOldest([oldest]: ConnectionsById, now = performance.now()): boolean {
    if (oldest === undefined) return false;
    const [id, { evictableAt }] = oldest;
    if (now < evictableAt) return false;
    this.#evict(id);
    return true;
  }

  #evict(id: string): void {
    this.#byId.get(id)?.socket.destroy();
    this.delete(id);
  }
}
