/**
 * A client's connections to its configured endpoints and to the ring members it needs. Broken
 * connections are reopened with exponential backoff and jitter. The pool never throws or emits
 * errors.
 */

import {
  clearTimeout,
  performance,
  queueMicrotask,
  setTimeout,
} from "../../native-free-engine/base/real-timers.ts";
import type { NodeId, Partition } from "../core/base/ids.ts";
import { partitionOf } from "../core/base/key.ts";
import { unresponsiveMs } from "../core/base/timeouts.ts";
import type { Member, RingState } from "../core/ring/ring-state.ts";
import { type ClusterCode, type ClusterError, messageOf } from "../errors.ts";
import { KeepAlive } from "../transport/keep-alive.ts";
import { dial } from "../transport/sockets.ts";
import {
  type CallRequest,
  type ConnectFailure,
  type ConnectionSource,
  isServedByFirstOwner,
  type NodeConnection,
} from "./call.ts";
import { Connection } from "./connection.ts";
import type { CredentialSource, Credentials } from "./credentials.ts";
import {
  cutOffNodes,
  DataCentreSelector,
  downByMajority,
  pickCandidate,
  pickPreferringLive,
  rankOwners,
} from "./routing.ts";
import type { Transport } from "./transport.ts";

/** In clusters up to this size, the client connects to all members in advance, not on demand. */
const preconnectMembersMax = 16;
/** A connection that is silent for this long is pinged. */
const keepAliveMs = 2_000;
const backoffMsMin = 50;
const backoffMsMax = 1_000;

/** Handshake errors that a retry cannot fix, most informative first. */
const permanentErrorCodes: readonly ClusterCode[] = [
  "AUTH_FAILED",
  "AUTH_REQUIRED",
  "FORBIDDEN",
  "TLS_FAILED",
  "PROTOCOL_UNSUPPORTED",
  // Only for a local database.
  "DATA_DIR_INVALID",
  "CONFIG_INVALID",
];

interface EndpointState {
  readonly address: string;
  connection: Connection | undefined;
  /** True while a connection attempt waits for the `token` or `tls` function. */
  isLoadingCredentials: boolean;
  backoffMs: number;
  reconnectTimer: NodeJS.Timeout | undefined;
  /** The connection status or last failure, for error messages. */
  reason: string;
  /** The error code of the last failure, if it had one. */
  code: string | undefined;
  /** The members that this endpoint reports as down. Undefined until it has sent the ring. */
  down: readonly NodeId[] | undefined;
  /** The last ring that this endpoint sent. */
  ring?: RingState;
}

export interface ConnectionPoolOptions {
  readonly endpoints: readonly string[];
  /** True to send each request directly to an owner of its key. */
  readonly isAware: boolean;
  readonly credentials: CredentialSource;
  /** The preferred data centre. Undefined selects the nearest. */
  readonly dc: string | undefined;
  /** Default: WebSockets over TCP. */
  readonly transport?: Transport | undefined;
  /** Called when the ring or a connection changes, so that waiting calls can proceed. */
  onChange(): void;
}

export class ConnectionPool implements ConnectionSource {
  readonly #options: ConnectionPoolOptions;
  readonly #endpoints = new Map<string, EndpointState>();
  readonly #keepAlive = new KeepAlive(keepAliveMs);
  readonly #dcSelector: DataCentreSelector;
  #ring: RingState | undefined;
  /** The ring's members, except nodes that have left the cluster. */
  #members: readonly Member[] = [];
  #addressByNode: ReadonlyMap<NodeId, string> = new Map();
  #nodeByAddress: ReadonlyMap<string, NodeId> = new Map();
  /** A configured endpoint stays connected after its node has left, but only refuses requests. */
  #leftAddresses: ReadonlySet<string> = new Set();
  #dcByNode: ReadonlyMap<NodeId, string> = new Map();
  #downNodes: ReadonlySet<NodeId> = new Set();
  /** Some node is down only according to a minority of the endpoints. */
  #hasDisputedNodes = false;
  /** Valid until the ring or an endpoint's view changes. */
  readonly #cutOffByPartition = new Map<Partition | undefined, readonly NodeId[] | undefined>();
  #roundRobinIndex = 0;
  #isClosed = false;
  #hasSeenRollback = false;

  constructor(options: ConnectionPoolOptions) {
    this.#options = options;
    this.#dcSelector = new DataCentreSelector(options.dc);
    for (const address of options.endpoints) this.#dial(address);
  }

  get ring(): RingState | undefined {
    return this.#ring;
  }

  /** Call once the pool has a ring. */
  get localDc(): string {
    return this.#dcSelector.selectedDc ?? this.#members[0]?.dc ?? "";
  }

  /** Returns the connection to the node, or else to one that can forward a poll. Ignores load. */
  connectionForPoll(node: NodeId): Connection | undefined {
    const direct = this.#endpointOf(node)?.connection;
    if (direct?.isUp) return direct;
    const up = [...this.#endpoints.values()].flatMap(({ connection }) =>
      connection?.isUp ? [connection] : [],
    );
    if (up.length === 0) this.#dialMembers();
    // A random choice keeps one faulty node from failing every retry.
    return up[Math.floor(Math.random() * up.length)];
  }

  choose(
    request: Pick<CallRequest, "position" | "preferred"> & Partial<CallRequest>,
    tried: readonly NodeConnection[],
    now = performance.now(),
  ): Connection | undefined {
    const { position, preferred } = request;
    const ring = this.#ring;
    const cutOff = this.#hasDisputedNodes ? this.#cutOffNodes(position) : undefined;
    if (!this.#options.isAware || ring === undefined || position === undefined) {
      const all = this.#roundRobinConnections();
      if (this.#downNodes.size === 0 && !cutOff) return pickCandidate(all, tried, now);
      return this.#pickLiveFirst(all, tried, now, cutOff);
    }
    const owners = ring.owners[partitionOf(position, ring.owners.length)] ?? [];
    const best = isServedByFirstOwner(request)
      ? this.#firstOwnerConnection(owners, request.bucket?.home, tried)
      : this.#bestOwnerConnection(
          cutOff ? owners.filter((node) => !cutOff.includes(node)) : owners,
          preferred,
          now,
        );
    if (best !== undefined && !tried.includes(best)) return best;
    const { live, down } = rankOwners({
      owners,
      preferred,
      isDown: (node) => this.#downNodes.has(node) || cutOff?.includes(node) === true,
      isLocal: (node) => this.#dcSelector.isLocal(node),
      costOf: (node) => this.#endpointOf(node)?.connection?.expectedLatencyMs(now) ?? 0,
    });
    for (const node of live) {
      const connection = this.#connectionTo(node);
      if (connection === undefined || tried.includes(connection)) continue;
      if (connection.avoidUntil <= now) return connection;
    }
    const liveOwners = live.flatMap((node) => this.#connectionTo(node) ?? []);
    const downOwners = down.flatMap((node) => this.#connectionTo(node) ?? []);
    // A consistent key needs a majority of its owners, which a partition can hide from most nodes.
    if (request.bucket?.home !== undefined && tried.length > 1 && down.length > live.length) {
      const owner = downOwners.find((one) => !one.isUnresponsive && !tried.includes(one));
      if (owner !== undefined) return owner;
    }
    // Several slow owners indicate overload, and another node would only forward to them.
    const answering = liveOwners.filter((one) => now - one.lastReceivedAt < unresponsiveMs);
    const untried = answering.find((one) => !tried.includes(one));
    if (answering.length > 1 && untried !== undefined) return untried;
    const nonOwners = this.#roundRobinConnections().filter(
      (connection) => !liveOwners.includes(connection) && !downOwners.includes(connection),
    );
    return this.#pickLiveFirst([...liveOwners, ...downOwners, ...nonOwners], tried, now);
  }

  isSuspect(connection: Connection): boolean {
    return connection.isUnresponsive || this.#isDown(connection);
  }

  /** A request without a key, such as a listing, may need every partition. */
  #cutOffNodes(position: CallRequest["position"]): readonly NodeId[] | undefined {
    const owners = this.#ring?.owners ?? [];
    const partition = position && partitionOf(position, owners.length);
    if (this.#cutOffByPartition.has(partition)) return this.#cutOffByPartition.get(partition);
    const rows = partition === undefined ? owners : [owners[partition] ?? []];
    const isLocal = (node: NodeId): boolean => this.#dcSelector.isLocal(node);
    const viewOf = (node: NodeId) => this.#endpointOf(node)?.down;
    const nodes = rows.flatMap((row) => cutOffNodes(row.filter(isLocal), viewOf, this.#downNodes));
    const cutOff = nodes.length > 0 ? [...new Set(nodes)] : undefined;
    this.#cutOffByPartition.set(partition, cutOff);
    return cutOff;
  }

  #pickLiveFirst(
    all: readonly Connection[],
    tried: readonly NodeConnection[],
    now: number,
    cutOff: readonly NodeId[] = [],
  ): Connection | undefined {
    const down = all.filter((one) => this.isSuspect(one));
    const isCutOff = ({ address }: Connection): number =>
      Number(cutOff.includes(this.#nodeByAddress.get(address) ?? 0));
    const live = all.filter((one) => !down.includes(one));
    if (cutOff.length > 0)
      live.sort((a, b) => this.#rankOf(a) - this.#rankOf(b) || isCutOff(a) - isCutOff(b));
    return pickPreferringLive(live, down, tried, now);
  }

  /**
   * Finds the first live owner in the data centre `home`, or else in the local one. Any other node
   * forwards to the owner that it considers first, so a wrong choice costs only one hop.
   */
  #firstOwnerConnection(
    owners: readonly NodeId[],
    home: string | undefined,
    tried: readonly NodeConnection[],
  ): Connection | undefined {
    for (const owner of owners) {
      const isInDc =
        home === undefined ? this.#dcSelector.isLocal(owner) : this.#dcByNode.get(owner) === home;
      if (!isInDc || this.#downNodes.has(owner)) continue;
      const connection = this.#connectionTo(owner);
      if (connection?.isUnresponsive === false && !tried.includes(connection)) return connection;
    }
    return undefined;
  }

  /**
   * Fast path of `choose`: finds the best owner in a third of the time needed to rank all owners.
   * Returns undefined if any owner is down, is busy or was recently slow.
   */
  #bestOwnerConnection(
    owners: readonly NodeId[],
    preferred: NodeId,
    now: number,
  ): Connection | undefined {
    let best: Connection | undefined;
    let lowestCost = Number.POSITIVE_INFINITY;
    for (const owner of owners) {
      const connection = this.#endpointOf(owner)?.connection;
      if (connection === undefined || this.#downNodes.has(owner)) return undefined;
      if (!connection.isUsable || connection.avoidUntil > now) return undefined;
      if (!this.#dcSelector.isLocal(owner)) continue;
      const cost = owner === preferred ? -1 : connection.expectedLatencyMs(now);
      if (cost >= lowestCost) continue;
      lowestCost = cost;
      best = connection;
    }
    return best;
  }

  describeHolder(): string | undefined {
    return this.#options.transport?.local?.describeHolder();
  }

  describeFailures(): ConnectFailure | undefined {
    const endpoints = [...this.#endpoints.values()];
    if (endpoints.some(({ connection }) => connection?.isUp)) return undefined;
    const failures = describeEndpoints(endpoints);
    const permanentCode = permanentErrorCodes.find((known) =>
      endpoints.some(({ code }) => code === known),
    );
    return {
      code: permanentCode ?? "NO_ENDPOINT",
      reason: failures.length === 0 ? "no endpoint is known" : failures.join(", "),
      isPermanent: permanentCode !== undefined && this.allEndpointsFailed,
    };
  }

  /** False while the client is still opening its first connection to the requested data centre. */
  get isDcReady(): boolean {
    if (!this.#dcSelector.hasRequestedDc(this.#members)) return true;
    const endpoints = this.#members
      .filter(({ dc }) => dc === this.#options.dc)
      .flatMap(({ address }) => this.#endpoints.get(address) ?? [])
      .filter(isOpenOrOpening);
    return endpoints.length === 0 || endpoints.some(({ connection }) => connection?.isUp);
  }

  /** True if every connection attempt has failed and no node reported that it is starting. */
  get allEndpointsFailed(): boolean {
    return [...this.#endpoints.values()].every(
      (endpoint) => !isOpenOrOpening(endpoint) && endpoint.code !== "NOT_READY",
    );
  }

  close(): void {
    this.#isClosed = true;
    this.#keepAlive.stop();
    for (const { reconnectTimer, connection } of this.#endpoints.values()) {
      clearTimeout(reconnectTimer);
      connection?.close();
    }
  }

  /**
   * Returns usable connections in round-robin order, local and healthy nodes first. With `routing: "any"`
   * and no requested data centre, returns only the configured endpoints if any of them is usable.
   */
  #roundRobinConnections(): readonly Connection[] {
    const { endpoints, isAware } = this.#options;
    const prefersConfigured = !isAware && !this.#dcSelector.hasRequestedDc(this.#members);
    const configured = prefersConfigured ? this.#usableConnections(endpoints) : [];
    const all =
      configured.length > 0 ? configured : this.#usableConnections(this.#endpoints.keys());
    if (all.length === 0) this.#dialMembers();
    if (all.length < 2) return all;
    this.#roundRobinIndex = (this.#roundRobinIndex + 1) % all.length;
    const rotated = [...all.slice(this.#roundRobinIndex), ...all.slice(0, this.#roundRobinIndex)];
    return rotated.sort((a, b) => this.#rankOf(a) - this.#rankOf(b));
  }

  #isDown({ address }: Connection): boolean {
    const node = this.#nodeByAddress.get(address);
    return node === undefined ? this.#leftAddresses.has(address) : this.#downNodes.has(node);
  }

  #rankOf({ address }: Connection): number {
    const node = this.#nodeByAddress.get(address);
    if (node === undefined) return this.#leftAddresses.has(address) ? 4 : 0;
    return (this.#dcSelector.isLocal(node) ? 0 : 2) + Number(this.#downNodes.has(node));
  }

  #usableConnections(addresses: Iterable<string>): readonly Connection[] {
    const usable: Connection[] = [];
    for (const address of addresses) {
      const connection = this.#endpoints.get(address)?.connection;
      if (connection?.isUsable) usable.push(connection);
    }
    return usable;
  }

  #endpointOf(node: NodeId): EndpointState | undefined {
    const address = this.#addressByNode.get(node);
    return address === undefined ? undefined : this.#endpoints.get(address);
  }

  #connectionTo(node: NodeId): Connection | undefined {
    const address = this.#addressByNode.get(node);
    if (address === undefined) return undefined;
    const endpoint = this.#endpoints.get(address);
    if (endpoint === undefined) this.#dial(address);
    return endpoint?.connection?.isUsable ? endpoint.connection : undefined;
  }

  /** Connects to more members, local data centre first, up to `preconnectMembersMax` in total. */
  #dialMembers(): void {
    if (this.#options.transport?.local !== undefined) {
      for (const endpoint of this.#endpoints.values())
        if (!isOpenOrOpening(endpoint) && !endpoint.reconnectTimer) this.#dial(endpoint.address);
      return;
    }
    let remaining = preconnectMembersMax;
    for (const endpoint of this.#endpoints.values()) if (isOpenOrOpening(endpoint)) remaining -= 1;
    const isRemote = ({ id }: Member): number => Number(!this.#dcSelector.isLocal(id));
    for (const { address } of [...this.#members].sort((a, b) => isRemote(a) - isRemote(b))) {
      if (remaining <= 0) return;
      if (this.#endpoints.has(address)) continue;
      this.#dial(address);
      remaining -= 1;
    }
  }

  #dial(address: string): void {
    if (this.#isClosed) return;
    const endpoint: EndpointState = this.#endpoints.get(address) ?? {
      address,
      connection: undefined,
      isLoadingCredentials: false,
      backoffMs: backoffMsMin,
      reconnectTimer: undefined,
      reason: "connecting",
      code: undefined,
      down: undefined,
    };
    this.#endpoints.set(address, endpoint);
    endpoint.reconnectTimer = undefined;
    const local = this.#options.transport?.local;
    const credentials = local
      ? () => local.prepare(this.#ring).then(() => ({ headers: {}, tls: undefined }))
      : this.#options.credentials;
    if (typeof credentials !== "function") {
      this.#connect(endpoint, credentials);
      return;
    }
    endpoint.isLoadingCredentials = true;
    credentials().then(
      (loaded) => {
        endpoint.isLoadingCredentials = false;
        if (!this.#isClosed && this.#endpoints.get(address) === endpoint)
          this.#connect(endpoint, loaded);
      },
      ({ message, code }: ClusterError) => {
        endpoint.isLoadingCredentials = false;
        this.#onClose(endpoint, `${address}: ${message}`, code);
      },
    );
  }

  #connect(endpoint: EndpointState, { headers, tls }: Credentials): void {
    try {
      endpoint.connection = new Connection(endpoint.address, {
        dial: this.#options.transport?.dial ?? dial,
        headers,
        tls,
        keepAlive: this.#keepAlive,
        onClose: (reason, code) => this.#onClose(endpoint, reason, code),
        onRingUpdate: (state, down) => this.#onRingUpdate(endpoint, state, down),
      });
    } catch (error) {
      // An invalid address in the ring throws here. Report the error as a closed connection, so
      // that the exception does not reach the ring update handler.
      queueMicrotask(() => this.#onClose(endpoint, messageOf(error)));
    }
  }

  #onClose(endpoint: EndpointState, reason: string, code?: string): void {
    endpoint.connection = undefined;
    endpoint.reason = reason;
    endpoint.code = code;
    endpoint.down = undefined;
    if (this.#isClosed || this.#endpoints.get(endpoint.address) !== endpoint) return;
    if (this.#isMemberOrEndpoint(endpoint.address)) {
      const delayMs = endpoint.backoffMs * (0.5 + Math.random() / 2);
      endpoint.backoffMs = Math.min(backoffMsMax, endpoint.backoffMs * 2);
      // A reconnect timer must not keep the process alive.
      endpoint.reconnectTimer = setTimeout(() => this.#endBackoff(endpoint), delayMs).unref();
    } else this.#endpoints.delete(endpoint.address);
    this.#updateDownNodes();
    this.#options.onChange();
  }

  /** A connection to a local database may start its node, so it waits until a call needs one. */
  #endBackoff(endpoint: EndpointState): void {
    endpoint.reconnectTimer = undefined;
    if (!this.#options.transport?.local || this.#ring === undefined) this.#dial(endpoint.address);
  }

  #isMemberOrEndpoint(address: string): boolean {
    return this.#nodeByAddress.has(address) || this.#options.endpoints.includes(address);
  }

  #onRingUpdate(endpoint: EndpointState, state: RingState, down: readonly NodeId[]): void {
    if (this.#ring !== undefined && state.clusterId !== this.#ring.clusterId) {
      endpoint.connection?.abort(
        `${endpoint.address} belongs to cluster ${state.clusterId.slice(0, 8)}…, ` +
          `expected ${this.#ring.clusterId.slice(0, 8)}…`,
      );
      return;
    }
    // Reset the backoff here, not on open: a failing node may accept connections and drop them.
    endpoint.backoffMs = backoffMsMin;
    endpoint.reason = "connected";
    endpoint.code = undefined;
    const isReconnect = endpoint.down === undefined;
    if (isReconnect && endpoint.ring && isNewerRing(endpoint.ring, state))
      this.#hasSeenRollback = true;
    endpoint.down = down;
    endpoint.ring = state;
    if (isNewerRing(state, this.#ring) || this.#isRingLost()) this.#applyRing(state);
    this.#updateDownNodes();
    this.#options.onChange();
  }

  /** True if every node that had the client's ring was restored. A watch would wait for it forever. */
  #isRingLost(): boolean {
    const isBehind = ({ address }: Member): boolean => {
      const { ring, down } = this.#endpoints.get(address) ?? {};
      return down !== undefined && isNewerRing(this.#ring!, ring);
    };
    return this.#hasSeenRollback && this.#members.every(isBehind);
  }

  #applyRing(state: RingState): void {
    this.#hasSeenRollback = false;
    this.#ring = state;
    const members = state.members.filter((member) => member.state !== "left");
    this.#addressByNode = new Map(members.map(({ id, address }) => [id, address]));
    this.#nodeByAddress = new Map(members.map(({ id, address }) => [address, id]));
    const left = state.members.filter((member) => member.state === "left");
    this.#leftAddresses = new Set(left.map(({ address }) => address));
    this.#dcByNode = new Map(members.map(({ id, dc }) => [id, dc]));
    this.#members = members;
    this.#selectDataCentre();
    for (const [address, { reconnectTimer, connection }] of this.#endpoints) {
      if (this.#isMemberOrEndpoint(address)) continue;
      this.#endpoints.delete(address);
      clearTimeout(reconnectTimer);
      connection?.drain();
    }
    const isSmall = members.length <= preconnectMembersMax;
    if (this.#dcSelector.hasRequestedDc(members)) this.#dialMembers();
    else if (this.#options.isAware && isSmall) this.#dialMembers();
  }

  #updateDownNodes(): void {
    const views = [...this.#endpoints.values()].flatMap(({ down }) => (down ? [down] : []));
    this.#cutOffByPartition.clear();
    this.#downNodes = downByMajority(views);
    this.#hasDisputedNodes = views.flat().some((node) => !this.#downNodes.has(node));
    this.#selectDataCentre();
  }

  #selectDataCentre(): void {
    this.#dcSelector.update(this.#members, ({ address }) => {
      const connection = this.#endpoints.get(address)?.connection;
      return connection?.isUp ? connection.minRoundTripMs : undefined;
    });
  }
}

function isOpenOrOpening({ connection, isLoadingCredentials }: EndpointState): boolean {
  return connection !== undefined || isLoadingCredentials;
}

/** Describes each endpoint's last failure. A reason that several endpoints share appears once. */
function describeEndpoints(endpoints: readonly EndpointState[]): string[] {
  const addressesByReason = new Map<string, string[]>();
  for (const { address, reason } of endpoints) {
    if (reason.startsWith(`${address}: `)) {
      const shared = reason.slice(address.length);
      addressesByReason.set(shared, [...(addressesByReason.get(shared) ?? []), address]);
    } else addressesByReason.set(reason.includes(address) ? reason : `${address} (${reason})`, []);
  }
  return [...addressesByReason].map(([reason, addresses]) => addresses.join(", ") + reason);
}

function isNewerRing(state: RingState, known: RingState | undefined): boolean {
  if (known === undefined) return true;
  if (state.generation !== known.generation) return state.generation > known.generation;
  return state.epoch > known.epoch;
}
