/**
 * Caps the number and the age of connections that have not authenticated yet. At a cap, a new
 * connection evicts the oldest one, so stalled handshakes cannot hold every slot.
 *
 * A connection whose handshake has not started may wait in a spare slot, beyond the cap of its
 * address: a proxy reconnects all its streams at once. Another address takes such a slot at any time.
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
  readonly group: AddressGroup;
  readonly socket: { readonly bytesRead?: number; destroy(): unknown };
  readonly onDelete: (() => void) | undefined;
  timer: NodeJS.Timeout;
}

interface AddOptions {
  /** Whether the connection may use a spare slot. */
  readonly mayWait?: boolean;
  /** Called when the connection stops being pending. */
  readonly onDelete?: () => void;
}

/** The time from which each connection can be evicted, by connection ID, oldest first. */
type EvictionOrder = Map<string, number>;

interface AddressGroup {
  readonly address: string;
  readonly accepted: EvictionOrder;
  /** The connections whose handshake has started. Their age counts from that start. */
  readonly started: EvictionOrder;
  cap: number;
}

export class PendingConnections {
  readonly #byId = new Map<string, PendingConnection>();
  readonly #accepted: EvictionOrder = new Map();
  readonly #byAddress = new Map<string, AddressGroup>();
  readonly #groupsOverCap = new Set<AddressGroup>();

  /** Tracks a new connection. Returns false at the limit; the caller must then close the socket. */
  add(
    id: string,
    address: string,
    socket: PendingConnection["socket"],
    { mayWait = false, onDelete }: AddOptions = {},
  ): boolean {
    if (this.#byId.has(id)) return false;
    const group: AddressGroup = this.#byAddress.get(address) ?? {
      address,
      accepted: new Map(),
      started: new Map(),
      cap: pendingPerAddressMax,
    };
    const isFull = this.#byId.size >= pendingTotalMax;
    if (group.accepted.size < group.cap) {
      if (isFull && !this.evictOne()) return false;
    } else if ((isFull || !mayWait) && !this.#evictOldest(group.accepted)) return false;
    const timer = setTimeout(() => this.#evict(id), authTimeoutMs).unref();
    const evictableAt = performance.now() + evictionAgeMsMin;
    this.#byId.set(id, { group, socket, onDelete, timer });
    this.#accepted.set(id, evictableAt);
    group.accepted.set(id, evictableAt);
    this.#byAddress.set(address, group);
    if (group.accepted.size > group.cap) this.#groupsOverCap.add(group);
    return true;
  }

  /** Records the start of a handshake. Returns false at the cap; the caller must then close the socket. */
  start(id: string): boolean {
    const group = this.#byId.get(id)?.group;
    if (group === undefined) return false;
    if (group.started.size >= group.cap && !this.#evictOldest(group.started)) return false;
    group.started.set(id, performance.now() + evictionAgeMsMin);
    return true;
  }

  /** Gives a started connection `timeoutMs` more. At a cap, it can be evicted at any age. */
  extend(id: string, timeoutMs: number): void {
    const pending = this.#byId.get(id);
    if (pending === undefined) return;
    clearTimeout(pending.timer);
    pending.timer = setTimeout(() => this.#evict(id), timeoutMs).unref();
    for (const order of [this.#accepted, pending.group.accepted, pending.group.started])
      order.set(id, 0);
  }

  /** Whether a pending connection has received no byte, not even of a TLS handshake. */
  isSilent(id: string): boolean {
    return this.#byId.get(id)?.socket.bytesRead === 0;
  }

  /** Like `delete`, and raises the cap of the connection's address until it has none pending. */
  deleteAndRaiseCap(id: string): void {
    const group = this.#byId.get(id)?.group;
    if (group !== undefined) group.cap = pendingPerKnownAddressMax;
    this.delete(id);
  }

  /** Stops tracking a connection that has authenticated or closed. */
  delete(id: string): void {
    const pending = this.#byId.get(id);
    if (pending === undefined) return;
    const { group, timer } = pending;
    clearTimeout(timer);
    for (const map of [this.#byId, this.#accepted, group.accepted, group.started]) map.delete(id);
    if (group.accepted.size <= group.cap) this.#groupsOverCap.delete(group);
    if (group.accepted.size === 0) this.#byAddress.delete(group.address);
    pending.onDelete?.();
  }

  close(): void {
    for (const id of this.#byId.keys()) this.#evict(id);
  }

  /**
   * Closes the oldest connection of an address that is over its cap, or else the oldest of all.
   * Returns false if that is not old enough.
   */
  evictOne(): boolean {
    const [group] = this.#groupsOverCap;
    if (group === undefined) return this.#evictOldest(this.#accepted);
    return this.#evictOldest(group.accepted, Number.POSITIVE_INFINITY);
  }

  #evictOldest([oldest]: EvictionOrder, now = performance.now()): boolean {
    if (oldest === undefined) return false;
    const [id, evictableAt] = oldest;
    if (now < evictableAt) return false;
    this.#evict(id);
    return true;
  }

  #evict(id: string): void {
    this.#byId.get(id)?.socket.destroy();
    this.delete(id);
  }
}
