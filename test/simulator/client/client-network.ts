/**
 * Connects real clients to a simulated cluster. Each node runs the server's `Clients`, so requests
 * take the same path as on a real node: framing, context signatures and admission.
 */
import type { Client, ConnectOptions } from "../../../src/client/api.ts";
import { openClient } from "../../../src/client/client.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import type { Random } from "../../../src/model/base/random.ts";
import { signContext, verifyContext } from "../../../src/protocol/codec/signed-context.ts";
import { clientLimits } from "../../../src/server/connections/client-connection.ts";
import { Clients } from "../../../src/server/connections/clients.ts";
import { InProcessCalls } from "../../../src/server/in-process-calls.ts";
import type { IncomingConnection } from "../../../src/server/listener/listener.ts";
import { type Log, silentLog } from "../../../src/server/logging/log.ts";
import { NodeCounters } from "../../../src/server/metrics/counters.ts";
import { createProtocolStats } from "../../../src/server/metrics/request-metrics.ts";
import { RequestService } from "../../../src/server/requests/request-service.ts";
import { KeepAlive } from "../../../src/transport/keep-alive.ts";
import { OutboxFlusher } from "../../../src/transport/outbox.ts";
import { type DialOptions, handshakeMsMax, type Socket } from "../../../src/transport/sockets.ts";
import { randomStream } from "../faults/schedule.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { costOfFrame } from "../harness/cpu-costs.ts";
import { EventLoop } from "../harness/event-loop.ts";
import { type Host, runEvent, type SimIncarnation } from "../harness/host.ts";
import { failingAtExit } from "./failing-commits.ts";
import { SimSocket, type Stream } from "./sockets.ts";
import { type TimerGate, VirtualGlobals } from "./virtual-globals.ts";

interface Listener {
  readonly clients: Clients;
  readonly requests: RequestService;
  readonly inProcessCalls: InProcessCalls;
  readonly gate: TimerGate;
  /** Each function closes one connection, as the kernel does when the process ends. */
  readonly resets: (() => void)[];
}

export const macKeys = [{ number: 1, bytes: new Uint8Array(16) }] as const;
export const grant = {
  principal: { name: "simulator", role: "admin", scopes: undefined },
} as const;
/** A node only logs an exception in a reply callback. In the simulator, it ends the run. */
const throwingLog: Log = {
  ...silentLog,
  error: (event, fields) => {
    throw new Error(`${event} ${JSON.stringify(fields)}`);
  },
};
const latencyMsMax = 2;
/** TCP's minimum retransmission timeout. */
const retransmitMs = 200;
/** As in the server: how long a shutdown waits for its requests, and then for its work as a replica. */
const drainMsMax = { coordinator: 5_000, replica: 1_000 } as const;

export class ClientNetwork {
  readonly cluster: SimCluster;
  readonly globals: VirtualGlobals;
  /** All clients run in one process. */
  readonly eventLoop: EventLoop;
  readonly #random: Random;
  readonly #listeners = new WeakMap<SimIncarnation, Listener>();
  /** Per node, the time until which the network holds the data that clients send to it. */
  readonly #heldUntil = new Map<NodeId, number>();
  /** How often the client connections of each node were dropped. */
  readonly #drops = new Map<NodeId, number>();
  readonly #openClients: Client[] = [];

  constructor(cluster: SimCluster, seed: number) {
    this.cluster = cluster;
    this.eventLoop = new EventLoop(cluster.timeline, cluster.cpuMsPerKey);
    this.globals = new VirtualGlobals(
      cluster.timeline,
      randomStream(seed, "client globals"),
      (callback, isImmediate) =>
        isImmediate ? this.eventLoop.setImmediate(callback) : this.eventLoop.run(callback),
    );
    this.#random = randomStream(seed, "client network");
    cluster.onEffect = (node, effect) => {
      if (effect.kind !== "ring") return;
      const incarnation = cluster.hostOf(node)?.incarnation;
      const clients = incarnation && this.#listeners.get(incarnation)?.clients;
      clients?.setRing(effect.state);
    };
    cluster.onDownChanged = (incarnation) =>
      this.#listeners.get(incarnation)?.clients.setDown(incarnation.downNodes ?? []);
    cluster.onExit = (incarnation) => {
      for (const reset of this.#listeners.get(incarnation)?.resets ?? []) reset();
    };
  }

  /** Calls `body` with virtual globals, then closes the clients that it connected. */
  run<T>(body: () => Promise<T>): Promise<T> {
    return this.globals.install(async () => {
      try {
        return await body();
      } finally {
        for (const client of this.#openClients.splice(0)) await client.close();
      }
    });
  }

  /** Connects a client through the given nodes, advancing virtual time until it is ready. */
  async connect(options: ConnectOptions = {}, nodes = this.cluster.ids): Promise<Client> {
    const client = await this.settle(this.open(options, nodes));
    await this.cluster.run(10 * latencyMsMax);
    return client;
  }

  /** Like `connect`, but does not advance the time. */
  async open(options: ConnectOptions, nodes: readonly NodeId[]): Promise<Client> {
    const members = this.cluster.newestRing.members.filter(({ id }) => nodes.includes(id));
    const endpoints = members.map(({ address }) => address);
    const client = await openClient(endpoints, options, undefined, {
      dial: (to) => this.#dial(to),
      // Every second client stands for the opener that runs the node.
      ...(this.#openClients.length % 2 === 0 && { localNode: () => this.#localNode() }),
    });
    this.#openClients.push(client);
    return client;
  }

  /** Returns what the HTTP and Redis listeners of a running node send their requests to. */
  requestServiceOf(node: NodeId): RequestService | undefined {
    const host = this.cluster.hostOf(node);
    return host?.incarnation && this.#listenerOf(host, host.incarnation).requests;
  }

  /** Starts a listener's request with the wall clock of its node. */
  onNode<T>(node: NodeId, start: () => T): T {
    return this.globals.withClock(this.cluster.clockOf(node), start);
  }

  /** Finishes a node's work as the server does before it stops. Advances virtual time. */
  async drain(node: NodeId): Promise<void> {
    const { cluster } = this;
    const host = cluster.hostOf(node);
    const incarnation = host?.incarnation;
    if (host === undefined || incarnation === undefined) return;
    const { clients, requests } = this.#listenerOf(host, incarnation);
    clients.drain();
    await this.settle(requests.drain(drainMsMax.coordinator));
    for (const role of ["coordinator", "replica"] as const) {
      cluster.inject(node, { kind: "drain", role });
      await cluster.runUntil(() => incarnation.node.isDrained(role), drainMsMax[role]);
    }
    requests.close();
    await cluster.run(latencyMsMax);
  }

  /** Advances virtual time until `promise` settles, and returns its result. */
  settle<T>(promise: Promise<T>): Promise<T> {
    return this.cluster.settle(promise);
  }

  /** Delays everything that clients send to the node during the next `ms`, until then. */
  holdRequests(node: NodeId, ms: number): void {
    this.#heldUntil.set(node, this.cluster.timeline.now + ms);
  }

  /** Drops the node's client connections without a reset. New connections work. */
  dropConnections(node: NodeId): void {
    this.#drops.set(node, (this.#drops.get(node) ?? 0) + 1);
  }

  isHolding(node: NodeId): boolean {
    return (this.#heldUntil.get(node) ?? 0) > this.cluster.timeline.now;
  }

  /** The node decides whether it is still a sole member. */
  #localNode(): InProcessCalls | undefined {
    const host = this.cluster.hostOf(this.cluster.serving[0] ?? 0);
    if (host?.incarnation?.driver === undefined || host.backlog !== undefined) return undefined;
    return this.#listenerOf(host, host.incarnation).inProcessCalls;
  }

  #dial(options: DialOptions): Socket {
    const { cluster } = this;
    // A replacement node may have the address of a member that has left.
    const { members } = cluster.newestRing;
    const id = members.findLast(({ address }) => address === options.address)?.id ?? 0;
    const host = cluster.hostOf(id);
    const listener = host?.incarnation && this.#listenerOf(host, host.incarnation);
    const incarnation = host?.incarnation;
    const { toClient, toNode } = this.#newStreams(id, incarnation);
    const clientEnd: SimSocket = new SimSocket(
      (deliver, frame) =>
        toNode(() => {
          // A machine resets the connections of a process that no longer runs.
          if (listener === undefined || host?.incarnation !== incarnation)
            toClient(() => clientEnd.onClosed());
          else listener.gate(deliver);
        }, frame),
      () => nodeEnd,
    );
    const nodeEnd: SimSocket = new SimSocket(toClient, () => clientEnd);
    clientEnd.events = options;
    listener?.resets.push(() => toClient(() => clientEnd.onClosed()));
    let isOpen = false;
    cluster.timeline.after(handshakeMsMax, () => {
      if (!isOpen) clientEnd.terminate();
    });
    // The first frame stands for the upgrade request.
    nodeEnd.events = {
      onMessage: () => {
        // `Clients` passes the request only to the authenticator, which ignores it here.
        const admission = listener?.clients.admit({
          remote: "client",
          headers: {},
        } as IncomingConnection);
        if (admission?.kind !== "admitted") return;
        nodeEnd.events = admission.attach(nodeEnd);
        toClient(() => {
          isOpen = true;
          options.onOpen({});
        });
      },
      onClose: () => {},
    };
    clientEnd.send(new Uint8Array(0));
    return clientEnd;
  }

  /** Returns both directions of a connection, including the waits for each end's event loop. */
  #newStreams(
    node: NodeId,
    incarnation: SimIncarnation | undefined,
  ): Record<"toClient" | "toNode", Stream> {
    const { eventLoop } = this;
    const toClient = this.#newStream(node, () => 0);
    const toNode = this.#newStream(node, () => this.#heldUntil.get(node) ?? 0);
    const charge = (frame: Uint8Array | undefined): void => {
      if (frame?.length && eventLoop.hasCosts) eventLoop.charge(costOfFrame(frame));
    };
    return {
      toNode: (deliver, frame) => {
        charge(frame);
        eventLoop.send(() => toNode(deliver));
      },
      toClient: (deliver, frame) => {
        const receive = (): void => {
          charge(frame);
          deliver();
        };
        const transmit = (): void => toClient(() => eventLoop.run(receive));
        if (incarnation === undefined) transmit();
        else incarnation.eventLoop.send(transmit);
      },
    };
  }

  #newStream(node: NodeId, heldUntil: () => number): Stream {
    const { timeline, network } = this.cluster;
    const inFlight: (() => void)[] = [];
    const drops = this.#drops.get(node);
    const arrive = (): void => {
      if (this.#drops.get(node) !== drops) return;
      if (network.unreachable.has(node)) timeline.after(retransmitMs, arrive);
      else inFlight.shift()?.();
    };
    return (deliver) => {
      inFlight.push(deliver);
      const latencyMs = (latencyMsMax * (1 + this.#random.below(100))) / 100;
      const delayMs = latencyMs + (network.nodeDelays.get(node) ?? 0);
      timeline.after(Math.max(delayMs, heldUntil() - timeline.now), arrive);
    };
  }

  /** Returns a flusher whose immediates run in the node's event loop, and not in the clients'. */
  #newFlusher({ eventLoop }: SimIncarnation): OutboxFlusher {
    const flusher = new OutboxFlusher();
    const schedule = flusher.schedule.bind(flusher);
    const gate: TimerGate = (flush) => eventLoop.send(flush);
    flusher.schedule = (outbox) => this.globals.withGate(gate, () => schedule(outbox));
    return flusher;
  }

  #listenerOf(host: Host, incarnation: SimIncarnation): Listener {
    const known = this.#listeners.get(incarnation);
    if (known !== undefined) return known;
    const gate: TimerGate = (callback) => runEvent(host, incarnation, callback);
    const ring = this.cluster.ringOf(host.id);
    const { clusterId } = ring;
    const wallTime = () => incarnation.clock.wall();
    const requests = this.globals.withGate(
      gate,
      () => new RequestService(throwingLog, wallTime, incarnation.keySampler),
    );
    requests.attach({
      id: host.id,
      contextKeys: {
        activeKeys: macKeys,
        seal: (payload, key) => signContext(payload, { clusterId, key }, macKeys),
        open: (signed, key) => verifyContext(signed, { clusterId, key }, macKeys),
      },
      leaderOf: (key) => incarnation.node.leaderOf(key),
      pubsub: {
        subscriptions: () => incarnation.node.subscriptions,
        phase: () => incarnation.node.pubSubPhase,
        now: () => incarnation.clock.now(),
        call: (call) => {
          if (host.incarnation === incarnation) this.cluster.callPubSub(host.id, call);
        },
      },
      isReady: () => true,
      ring: () => incarnation.node.ring.state,
      submit: (id, command, _by, caller) => {
        if (host.incarnation === incarnation)
          this.cluster.submit(host.id, command, (result) => requests.reply(id, result), caller);
      },
      submitBatch: (batch) => {
        if (host.incarnation !== incarnation) return;
        this.cluster.submitBatch(
          host.id,
          batch.map(({ id, command, caller }) => [
            command,
            (result) => requests.reply(id, result),
            caller,
          ]),
        );
      },
      executor: incarnation.executor,
      handleLocally: ({ name }, _by, answer) => {
        if (name.startsWith("audit-")) answer({ kind: "answer", json: "{}" });
        return name.startsWith("audit-");
      },
    });
    const clients = new Clients({
      ring,
      requests,
      flusher: this.#newFlusher(incarnation),
      keepAlive: this.globals.withGate(gate, () => new KeepAlive()),
      log: silentLog,
      limits: clientLimits,
      stats: createProtocolStats("native"),
      auth: {
        authenticateClient: () => ({ kind: "pass", ...grant }),
        revalidateClient: () => grant,
      },
    });
    clients.setDown(incarnation.downNodes ?? []);
    const resets: Listener["resets"] = [];
    const inProcessCalls = new InProcessCalls({
      executor: failingAtExit(incarnation.executor, (fail) => resets.push(fail)),
      reads: () => incarnation.store.reads,
      requests,
      stats: createProtocolStats("native"),
      counters: new NodeCounters(),
      core: incarnation.node,
    });
    const listener: Listener = { clients, requests, inProcessCalls, gate, resets };
    this.#listeners.set(incarnation, listener);
    return listener;
  }
}
