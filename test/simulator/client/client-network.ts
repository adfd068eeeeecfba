/**
 * Connects real clients to a simulated cluster. Each node runs the server's `Clients`, so requests
 * take the same path as on a real node: framing, context signatures and admission.
 */
import type { Client, ConnectOptions } from "../../../src/client/api.ts";
import { openClient } from "../../../src/client/client.ts";
import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Random } from "../../../src/core/base/random.ts";
import { signContext, verifyContext } from "../../../src/core/protocol/signed-context.ts";
import { clientLimits } from "../../../src/server/connections/client-connection.ts";
import { Clients } from "../../../src/server/connections/clients.ts";
import type { IncomingConnection } from "../../../src/server/listener/listener.ts";
import { silentLog } from "../../../src/server/logging/log.ts";
import { createProtocolStats } from "../../../src/server/metrics/request-metrics.ts";
import { RequestService } from "../../../src/server/requests/request-service.ts";
import { KeepAlive } from "../../../src/transport/keep-alive.ts";
import { OutboxFlusher } from "../../../src/transport/outbox.ts";
import type { DialOptions, Socket } from "../../../src/transport/sockets.ts";
import type { SimCluster } from "../cluster.ts";
import { randomStream } from "../faults/schedule.ts";
import type { Host, SimIncarnation } from "../host.ts";
import { SimSocket, type Stream } from "./sockets.ts";
import { type TimerGate, VirtualGlobals } from "./virtual-globals.ts";

interface Listener {
  readonly clients: Clients;
  readonly gate: TimerGate;
}

const macKeys = [{ number: 1, bytes: new Uint8Array(16) }] as const;
const grant = { principal: { name: "simulator", role: "admin", scopes: undefined } } as const;
const latencyMsMax = 2;

export class ClientNetwork {
  readonly cluster: SimCluster;
  readonly globals: VirtualGlobals;
  readonly #random: Random;
  readonly #listeners = new WeakMap<SimIncarnation, Listener>();
  /** Per node, the time until which the network holds the data that clients send to it. */
  readonly #heldUntil = new Map<NodeId, number>();
  readonly #openClients: Client[] = [];

  constructor(cluster: SimCluster, seed: number) {
    this.cluster = cluster;
    this.globals = new VirtualGlobals(cluster.timeline, randomStream(seed, "client globals"));
    this.#random = randomStream(seed, "client network");
    cluster.onEffect = (node, effect) => {
      if (effect.kind !== "ring" && effect.kind !== "down") return;
      const incarnation = cluster.hostOf(node)?.incarnation;
      const clients = incarnation && this.#listeners.get(incarnation)?.clients;
      if (effect.kind === "ring") clients?.setRing(effect.state);
      else clients?.setDown([...effect.nodes, ...effect.rebuilding]);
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
    const members = this.cluster.ring.members.filter(({ id }) => nodes.includes(id));
    const endpoints = members.map(({ address }) => address);
    const client = await this.settle(
      openClient(endpoints, options, undefined, (to) => this.#dial(to)),
    );
    this.#openClients.push(client);
    await this.cluster.run(10 * latencyMsMax);
    return client;
  }

  /** Advances virtual time until `promise` settles, and returns its result. */
  async settle<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const onSettled = (): void => {
      isSettled = true;
    };
    promise.then(onSettled, onSettled);
    if (!(await this.cluster.runUntil(() => isSettled, 600_000)))
      throw new Error("a client call did not settle within 10 minutes");
    return promise;
  }

  /** Delays everything that clients send to the node during the next `ms`, until then. */
  holdRequests(node: NodeId, ms: number): void {
    this.#heldUntil.set(node, this.cluster.timeline.now + ms);
  }

  #dial(options: DialOptions): Socket {
    const { cluster } = this;
    // A replacement node may have the address of a member that has left.
    const id = cluster.ring.members.findLast(({ address }) => address === options.address)?.id ?? 0;
    const host = cluster.hostOf(id);
    const listener = host?.incarnation && this.#listenerOf(host, host.incarnation);
    const toClient = this.#newStream(() => 0);
    const toNode = this.#newStream(() => this.#heldUntil.get(id) ?? 0);
    const incarnation = host?.incarnation;
    const clientEnd: SimSocket = new SimSocket(
      (deliver) =>
        toNode(() => {
          // A machine resets the connections of a process that no longer runs.
          if (listener === undefined || host?.incarnation !== incarnation)
            toClient(() => clientEnd.onClosed());
          else listener.gate(deliver);
        }),
      () => nodeEnd,
    );
    const nodeEnd: SimSocket = new SimSocket(toClient, () => clientEnd);
    clientEnd.events = options;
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
        toClient(() => options.onOpen({}));
      },
      onClose: () => {},
    };
    clientEnd.send(new Uint8Array(0));
    return clientEnd;
  }

  #newStream(heldUntil: () => number): Stream {
    const { timeline } = this.cluster;
    const inFlight: (() => void)[] = [];
    return (deliver) => {
      inFlight.push(deliver);
      const latencyMs = (latencyMsMax * (1 + this.#random.below(100))) / 100;
      timeline.after(Math.max(latencyMs, heldUntil() - timeline.now), () => inFlight.shift()?.());
    };
  }

  #listenerOf(host: Host, incarnation: SimIncarnation): Listener {
    const known = this.#listeners.get(incarnation);
    if (known !== undefined) return known;
    const gate: TimerGate = (callback) => {
      if (host.incarnation !== incarnation) return;
      if (host.backlog === undefined) callback();
      else host.backlog.push(() => gate(callback));
    };
    const ring = this.cluster.ringOf(host.id);
    const { clusterId } = ring;
    const wallTime = () => incarnation.clock.wall();
    const requests = this.globals.withGate(gate, () => new RequestService(silentLog, wallTime));
    requests.attach({
      contextKeys: {
        activeKeys: macKeys,
        seal: (payload, key) => signContext(payload, { clusterId, key }, macKeys),
        open: (signed, key) => verifyContext(signed, { clusterId, key }, macKeys),
      },
      isReady: () => true,
      ring: () => ring,
      submit: (id, command) =>
        this.cluster.submit(host.id, command, (result) => requests.reply(id, result)),
      submitBatch: (batch) =>
        this.cluster.submitBatch(
          host.id,
          batch.map(({ id, command }) => [command, (result) => requests.reply(id, result)]),
        ),
      handleLocally: () => false,
    });
    const clients = new Clients({
      ring,
      requests,
      flusher: new OutboxFlusher(),
      keepAlive: this.globals.withGate(gate, () => new KeepAlive()),
      log: silentLog,
      limits: clientLimits,
      stats: createProtocolStats("native"),
      auth: {
        authenticateClient: () => ({ kind: "pass", ...grant }),
        revalidateClient: () => grant,
      },
    });
    this.#listeners.set(incarnation, { clients, gate });
    return { clients, gate };
  }
}
