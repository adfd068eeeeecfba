/**
 * A client's connections to its configured endpoints and to the ring members it needs. Broken
 * connections are reopened with exponential backoff and jitter. The pool never throws or emits
 * errors.
 */
import type { NodeId } from "../core/base/ids.ts";
import { partitionOf } from "../core/base/key.ts";
import type { Member, RingState } from "../core/ring/ring-state.ts";
import type { ClusterCode } from "../errors.ts";
import { KeepAlive } from "../transport/keep-alive.ts";
import type { DialTls } from "../transport/sockets.ts";
import type { Lines, Request, Unreachable } from "./call.ts";
import { Connection } from "./connection.ts";
import { downIn, inOrder, Nearness, pickOf, pickUpFirst, type Tried } from "./routing.ts";

/** Clusters up to this size are connected eagerly. In larger ones, members connect on first use. */
const eagerMembersMax = 16;
/** A connection that is silent for this long is pinged. */
const probeMs = 2_000;
const pauseMsMin = 50;
const pauseMsMax = 2_000;

/** Handshake errors that a retry cannot fix, most informative first. */
const refusals: readonly ClusterCode[] = [
  ...(["AUTH_FAILED", "AUTH_REQUIRED", "FORBIDDEN", "TLS_FAILED", "PROTOCOL_UNSUPPORTED"] as const),
];

interface Slot {
  readonly address: string;
  connection: Connection | undefined;
  pauseMs: number;
  timer: NodeJS.Timeout | undefined;
  /** The connection status or last failure, for error messages. */
  why: string;
  /** The error code of the last failure, if it had one. */
  code: string | undefined;
  /** The members that this node reports as down. Undefined until it sends the ring. */
  down: readonly NodeId[] | undefined;
}

export interface PoolOptions {
  readonly endpoints: readonly string[];
  readonly isAware: boolean;
  readonly headers: Readonly<Record<string, string>>;
  /** Undefined disables TLS. */
  readonly tls: DialTls | undefined;
  /** The preferred data centre. Undefined selects the nearest. */
  readonly dc: string | undefined;
  /** Called when the ring or a connection changes, so that waiting calls can proceed. */
  onChange(): void;
}

export class Pool implements Lines {
  readonly #options: PoolOptions;
  readonly #slots = new Map<string, Slot>();
  readonly #keepAlive = new KeepAlive(probeMs);
  readonly #nearness: Nearness;
  #ring: RingState | undefined;
  /** Members that have not left. */
  #present: readonly Member[] = [];
  #addresses: ReadonlyMap<NodeId, string> = new Map();
  #nodes: ReadonlyMap<string, NodeId> = new Map();
  #down: ReadonlySet<NodeId> = new Set();
  #turn = 0;
  #isClosed = false;

  constructor(options: PoolOptions) {
    this.#options = options;
    this.#nearness = new Nearness(options.dc);
    for (const address of options.endpoints) this.#dial(address);
  }

  get ring(): RingState | undefined {
    return this.#ring;
  }

  choose(
    { place, preferred }: Pick<Request, "place" | "preferred">,
    tried: Tried,
  ): Connection | undefined {
    const now = performance.now();
    const ring = this.#ring;
    if (!this.#options.isAware || ring === undefined || place === undefined) {
      return pickOf(this.#anywhere(), { tried, now });
    }
    const owners = ring.owners[partitionOf(place, ring.owners.length)] ?? [];
    const best = this.#bestOf(owners, preferred, now);
    if (best !== undefined && !tried.has(best)) return best;
    const { live, down } = inOrder({
      owners,
      preferred,
      isDown: (node) => this.#down.has(node),
      isNear: (node) => this.#nearness.isNear(node),
      costOf: (node) => this.#slotOf(node)?.connection?.costAt(now) ?? 0,
    });
    for (const node of live) {
      const connection = this.#connectionTo(node);
      if (connection === undefined || tried.has(connection)) continue;
      if (connection.avoidUntil <= now) return connection;
    }
    const owned = [...live, ...down].map((node) => this.#connectionTo(node));
    const others = this.#anywhere().filter((connection) => !owned.includes(connection));
    const isThere = (connection: Connection | undefined) => connection !== undefined;
    const up = [...owned.slice(0, live.length).filter(isThere), ...others];
    return pickUpFirst(up, owned.slice(live.length).filter(isThere), { tried, now });
  }

  /**
   * Fast path of `choose`, at a third of the cost of ranking all owners. Returns undefined if any
   * owner is down, busy or avoided.
   */
  #bestOf(owners: readonly NodeId[], preferred: NodeId, now: number): Connection | undefined {
    let best: Connection | undefined;
    let least = Number.POSITIVE_INFINITY;
    for (const owner of owners) {
      const connection = this.#slotOf(owner)?.connection;
      if (connection === undefined || this.#down.has(owner)) return undefined;
      if (!connection.isUsable || connection.avoidUntil > now) return undefined;
      if (!this.#nearness.isNear(owner)) continue;
      const cost = owner === preferred ? -1 : connection.costAt(now);
      if (cost >= least) continue;
      least = cost;
      best = connection;
    }
    return best;
  }

  describeFailures(): Unreachable | undefined {
    const slots = [...this.#slots.values()];
    if (slots.some(({ connection }) => connection?.isUp)) return undefined;
    const failures = slots.map(({ address, why }) =>
      why.includes(address) ? why : `${address} (${why})`,
    );
    const refusal = refusals.find((known) => slots.some(({ code }) => code === known));
    return {
      code: refusal ?? "NO_ENDPOINT",
      why: failures.length === 0 ? "no endpoint is known" : failures.join(", "),
      isFinal: refusal !== undefined && this.hasFailed,
    };
  }

  /** False while the requested data centre has a connection in progress and none established. */
  get isPlaced(): boolean {
    if (!this.#nearness.isNamedIn(this.#present)) return true;
    const slots = this.#present
      .filter(({ dc }) => dc === this.#options.dc)
      .map(({ address }) => this.#slots.get(address)?.connection);
    const isUnderWay = slots.some((connection) => connection !== undefined && !connection.isUp);
    return !isUnderWay || slots.some((connection) => connection?.isUp);
  }

  /** True if every connection attempt has failed and no node reported that it is starting. */
  get hasFailed(): boolean {
    const slots = [...this.#slots.values()];
    return slots.every(({ connection, code }) => connection === undefined && code !== "NOT_READY");
  }

  close(): void {
    this.#isClosed = true;
    this.#keepAlive.stop();
    for (const { timer, connection } of this.#slots.values()) {
      clearTimeout(timer);
      connection?.close();
    }
  }

  /**
   * Returns usable connections in round-robin order, local data centre first. Routing `any` without
   * a requested data centre keeps to the configured endpoints while one of them is usable.
   */
  #anywhere(): readonly Connection[] {
    const { endpoints, isAware } = this.#options;
    const isNamed = !isAware && !this.#nearness.isNamedIn(this.#present);
    const named = isNamed ? this.#usable(endpoints) : [];
    const all = named.length > 0 ? named : this.#usable(this.#slots.keys());
    if (all.length === 0) this.#dialMembers();
    if (all.length < 2) return all;
    this.#turn = (this.#turn + 1) % all.length;
    const turned = [...all.slice(this.#turn), ...all.slice(0, this.#turn)];
    return turned.sort((a, b) => Number(this.#isFar(a)) - Number(this.#isFar(b)));
  }

  #isFar({ address }: Connection): boolean {
    const node = this.#nodes.get(address);
    return node !== undefined && !this.#nearness.isNear(node);
  }

  #usable(addresses: Iterable<string>): readonly Connection[] {
    const usable: Connection[] = [];
    for (const address of addresses) {
      const connection = this.#slots.get(address)?.connection;
      if (connection?.isUsable) usable.push(connection);
    }
    return usable;
  }

  #slotOf(node: NodeId): Slot | undefined {
    const address = this.#addresses.get(node);
    return address === undefined ? undefined : this.#slots.get(address);
  }

  #connectionTo(node: NodeId): Connection | undefined {
    const address = this.#addresses.get(node);
    if (address === undefined) return undefined;
    const slot = this.#slots.get(address);
    if (slot === undefined) this.#dial(address);
    return slot?.connection?.isUsable ? slot.connection : undefined;
  }

  /** Connects to more members, local ones first, up to `eagerMembersMax` connections. */
  #dialMembers(): void {
    let room = eagerMembersMax;
    for (const { connection } of this.#slots.values()) if (connection !== undefined) room -= 1;
    const isFar = ({ id }: Member): number => Number(!this.#nearness.isNear(id));
    for (const { address } of [...this.#present].sort((a, b) => isFar(a) - isFar(b))) {
      if (room <= 0) return;
      if (this.#slots.has(address)) continue;
      this.#dial(address);
      room -= 1;
    }
  }

  #dial(address: string): void {
    if (this.#isClosed) return;
    const slot: Slot = this.#slots.get(address) ?? {
      address,
      connection: undefined,
      pauseMs: pauseMsMin,
      timer: undefined,
      why: "connecting",
      code: undefined,
      down: undefined,
    };
    this.#slots.set(address, slot);
    slot.timer = undefined;
    try {
      slot.connection = new Connection(address, {
        headers: this.#options.headers,
        tls: this.#options.tls,
        keepAlive: this.#keepAlive,
        closed: (why, code) => this.#lost(slot, why, code),
        ringNews: (connection, state, down) => this.#learn(slot, connection, state, down),
      });
    } catch (error) {
      // The ring may contain an invalid address. Do not throw into the ring update handler.
      queueMicrotask(() =>
        this.#lost(slot, error instanceof Error ? error.message : "invalid address"),
      );
    }
  }

  #lost(slot: Slot, why: string, code?: string): void {
    slot.connection = undefined;
    slot.why = why;
    slot.code = code;
    slot.down = undefined;
    if (this.#isClosed || this.#slots.get(slot.address) !== slot) return;
    if (this.#isWanted(slot.address)) {
      const pause = slot.pauseMs * (0.5 + Math.random() / 2);
      slot.pauseMs = Math.min(pauseMsMax, slot.pauseMs * 2);
      slot.timer = setTimeout(() => this.#dial(slot.address), pause);
      // A reconnect timer must not keep the process alive.
      slot.timer.unref();
    } else this.#slots.delete(slot.address);
    this.#countDown();
    this.#options.onChange();
  }

  #isWanted(address: string): boolean {
    return this.#nodes.has(address) || this.#options.endpoints.includes(address);
  }

  #learn(slot: Slot, connection: Connection, state: RingState, down: readonly NodeId[]): void {
    if (this.#ring !== undefined && state.clusterId !== this.#ring.clusterId) {
      connection.refuse(
        `${slot.address} belongs to cluster ${state.clusterId.slice(0, 8)}…, ` +
          `expected ${this.#ring.clusterId.slice(0, 8)}…`,
      );
      return;
    }
    // Reset the backoff here, not on open: a failing node may accept connections and drop them.
    slot.pauseMs = pauseMsMin;
    slot.why = "connected";
    slot.code = undefined;
    slot.down = down;
    if (isNewer(state, this.#ring)) this.#adopt(state);
    this.#countDown();
    this.#options.onChange();
  }

  #adopt(state: RingState): void {
    this.#ring = state;
    const members = state.members.filter((member) => member.state !== "left");
    this.#addresses = new Map(members.map(({ id, address }) => [id, address]));
    this.#nodes = new Map(members.map(({ id, address }) => [address, id]));
    this.#present = members;
    this.#settleNear();
    for (const [address, { timer, connection }] of this.#slots) {
      if (this.#isWanted(address)) continue;
      this.#slots.delete(address);
      clearTimeout(timer);
      connection?.retire();
    }
    const isSmall = members.length <= eagerMembersMax;
    if (this.#nearness.isNamedIn(members)) this.#dialMembers();
    else if (this.#options.isAware && isSmall) this.#dialMembers();
  }

  #countDown(): void {
    const views = [...this.#slots.values()].flatMap(({ down }) => (down ? [down] : []));
    this.#down = downIn(views);
    this.#settleNear();
  }

  #settleNear(): void {
    this.#nearness.judge(this.#present, ({ address }) => {
      const connection = this.#slots.get(address)?.connection;
      return connection?.isUp ? connection.distanceMs : undefined;
    });
  }
}

function isNewer(state: RingState, known: RingState | undefined): boolean {
  if (known === undefined) return true;
  if (state.generation !== known.generation) return state.generation > known.generation;
  return state.epoch > known.epoch;
}
