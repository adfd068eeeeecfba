/**
 * Wires together a node's core, store, connections and driver. Shutdown redirects clients, drains
 * requests in flight, and closes the store with all acknowledged writes on disk.
 */

import { randomBytes } from "node:crypto";
import type { Engine } from "../../native-free-engine/index.ts";
import type { Client, ConnectOptions } from "../client/api.ts";
import type { NodeId } from "../core/base/ids.ts";
import { seededRandom } from "../core/base/random.ts";
import { Node } from "../core/node.ts";
import type { Member, RingState } from "../core/ring/ring-state.ts";
import { cleanupDefaults } from "../core/tombstone-gc/collector.ts";
import { ClusterError, messageOf } from "../errors.ts";
import { Store } from "../store/store.ts";
import { decodeHello, encodeHello, isNewcomer } from "../transport/handshake.ts";
import { KeepAlive } from "../transport/keep-alive.ts";
import { Turn } from "../transport/outbox.ts";
import type { RunningNode } from "./api.ts";
import type { Gate } from "./auth/authenticator.ts";
import type { ContextKeys } from "./auth/context-keys.ts";
import { type NodeClock, newActor } from "./clock.ts";
import type { Settings } from "./config/config.ts";
import { tuningOf } from "./config/config.ts";
import { clientLimits } from "./connections/client-connection.ts";
import { Clients } from "./connections/clients.ts";
import { Peers } from "./connections/peers.ts";
import { Driver } from "./driver.ts";
import type { Admission, Incoming, Listener } from "./listener/listener.ts";
import type { Log } from "./logging/log.ts";
import { type Claim, isNewAndAlone, markDuplicate } from "./membership/duplicate-cluster.ts";
import { contextKeysOf } from "./membership/identity.ts";
import { Welcome } from "./membership/join-handler.ts";
import { Belonging } from "./membership/membership-status.ts";
import type { Membership } from "./membership/startup.ts";
import { backupsOf, checkpointsOf } from "./operations/checkpoint.ts";
import { Counts } from "./operations/counters.ts";
import { DiskWatch } from "./operations/disk-monitor.ts";
import { runLocalCommand } from "./operations/local-commands.ts";

export interface RunningParts {
  readonly engine: Engine;
  readonly listener: Listener;
  readonly gate: Gate;
  readonly membership: Membership;
  readonly settings: Settings;
  readonly log: Log;
  readonly clock: NodeClock;
}

/** How long shutdown waits for requests in flight. */
const drainMsMax = 5_000;

export class Running implements RunningNode {
  readonly address: string;
  readonly id: NodeId;
  readonly clusterId: string;
  readonly died: Promise<ClusterError>;
  readonly #parts: RunningParts;
  readonly #keepAlive = new KeepAlive();
  readonly #diskWatch: DiskWatch;
  readonly #store: Store;
  readonly #peers: Peers;
  readonly #clients: Clients;
  readonly #driver: Driver;
  readonly #contextKeys: ContextKeys;
  readonly #belonging: Belonging;
  #resolveDied: (error: ClusterError) => void = () => undefined;
  #ring: RingState;
  #closing: Promise<void> | undefined;

  static async start(parts: RunningParts): Promise<Running> {
    const { engine, membership, log, settings } = parts;
    const { vectorEntriesMax } = settings;
    const store = await Store.open({
      engine,
      newActor,
      partitions: membership.ring.owners.length,
      ...(vectorEntriesMax === undefined ? {} : { vectorEntriesMax }),
      checkpoint: checkpointsOf(engine, {
        backups: settings.backups ?? backupsOf(settings.data),
        id: membership.identity.id,
      }),
      onFatal: (error) => {
        const why = messageOf(error);
        log.error("node.died", { why });
        running.#abort(new ClusterError("LOG_FAILED", why, { cause: error }));
      },
      onDamage: (partition, error) => {
        log.error("node.damage", { partition, why: messageOf(error) });
        if (partition !== undefined) running.#driver.damage(partition);
      },
    });
    const running = new Running(parts, store);
    running.#serve();
    return running;
  }

  private constructor(parts: RunningParts, store: Store) {
    const { engine, membership, settings, log, clock, gate } = parts;
    const { identity, ring } = membership;
    const majority = Math.floor(ring.n / 2) + 1;
    this.address = identity.address;
    this.id = identity.id;
    this.clusterId = identity.clusterId;
    this.died = new Promise((resolve) => {
      this.#resolveDied = resolve;
    });
    this.#ring = ring;
    this.#parts = parts;
    this.#store = store;
    this.#diskWatch = new DiskWatch(engine, settings.data, log);
    const shared = { ring, turn: new Turn(), keepAlive: this.#keepAlive, log, gate };
    const now = (): number => clock.now();
    this.#contextKeys = contextKeysOf(identity, engine, log, (keys) =>
      this.#peers.tell({ kind: "context-keys", keys }),
    );
    this.#belonging = this.#follow();
    const counts = new Counts();
    const local = { id: this.id, engine, counts, contextKeys: this.#contextKeys, log };
    const welcome = new Welcome({
      ring: () => this.#ring,
      contextKeys: () => this.#contextKeys.keys,
      now,
      request: (command, answer) => this.#clients.request(command, "a node", answer),
    });
    this.#clients = new Clients({
      ...shared,
      contexts: this.#contextKeys,
      limits: clientLimits,
      submit: (id, command, by) => this.#driver.request(id, command, by),
      answerOwn: (command, by, answer) =>
        runLocalCommand(local, command.name, by, answer) || welcome.answer(command, answer),
    });
    this.#peers = new Peers({
      ...shared,
      self: identity.id,
      started: identity.started,
      now,
      deliver: (from, message, epoch) => this.#driver.message(from, message, epoch),
      doubted: (by, at) => void this.#belonging.doubted(by, at),
      claimed: (claim) => void this.#giveWay(claim),
      linkChanged: (peer, up) => {
        this.#driver.link(peer, up);
        const { keys } = this.#contextKeys;
        if (up) this.#peers.send(peer, { kind: "context-keys", keys });
      },
      contextKeys: (keys) => this.#contextKeys.learn(keys),
    });
    const { r = majority, w = majority } = settings;
    const { id: self, started } = identity;
    const random = seededRandom(randomBytes(4).readUInt32LE());
    const cleanup = tuningOf("cleanup", cleanupDefaults, settings.tuning);
    this.#driver = new Driver({
      self,
      core: new Node({ self, started, ring, random, r, w, cleanup }),
      counts,
      clock,
      log,
      store,
      send: (to, message) => this.#peers.send(to, message),
      reply: (id, result) => this.#clients.reply(id, result),
      ringChanged: (state) => this.#ringChanged(state),
      downChanged: (nodes) => this.#clients.setDown(nodes),
    });
  }

  get state(): Member["state"] {
    return this.#belonging.state;
  }

  get joined(): Promise<void> {
    return this.#belonging.joined;
  }

  get left(): Promise<void> {
    return this.#belonging.left;
  }

  async client(options?: ConnectOptions): Promise<Client> {
    const { connect } = await import("../client/client.ts");
    const tls = this.#parts.gate.tls();
    return connect(this.address, { ...(tls && { tls: { ca: tls.ca } }), ...options });
  }

  reload(): void {
    this.#parts.gate.reload();
  }

  close(): Promise<void> {
    this.#closing ??= this.#shutDown();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #serve(): void {
    const { listener, log, gate } = this.#parts;
    this.#driver.start();
    listener.setAdmit((incoming) => this.#admit(incoming));
    gate.onLook((changed) => {
      if (changed.has("authority") || changed.has("secrets")) this.#peers.judgeAgain();
      this.#clients.judgeAgain(changed.has("authority") ? "doubt-certificates" : undefined);
    });
    log.info("node.serving", { id: this.id, address: this.address, clusterId: this.clusterId });
  }

  #follow(): Belonging {
    const { membership, log, clock, gate } = this.#parts;
    const { id } = membership.identity;
    const parts = {
      self: id,
      gate,
      now: () => clock.now(),
      onRefused: () => this.#abort(refusedError(id)),
      onLeft: () => log.warn("node.left", { id }),
      onRing: (from: NodeId, state: RingState) =>
        this.#driver.message(from, { kind: "ring", state }),
    };
    return new Belonging(parts, membership.ring);
  }

  /** Stops this node if it has just created a cluster but another cluster lists it as a member. */
  async #giveWay(claim: Claim): Promise<void> {
    const { membership, engine, log, clock } = this.#parts;
    const { identity, isFounder = false } = membership;
    const ageMs = clock.now() - identity.started;
    if (this.#closing !== undefined || !isNewAndAlone(this.#ring, { isFounder, ageMs })) return;
    this.#abort(await markDuplicate(claim, engine, log));
  }

  /** Closes the node after a fatal error, then resolves `died`. */
  #abort(error: ClusterError): void {
    const done = (): void => this.#resolveDied(error);
    void this.close().then(done, done);
  }

  #admit(incoming: Incoming): Admission {
    if (incoming.protocol === "client") return this.#clients.admit(incoming);
    const hello = decodeHello(incoming.headers);
    if (hello === undefined || !isNewcomer(hello)) return this.#peers.admit(incoming);
    const verdict = this.#parts.gate.judgePeer(incoming, encodeHello(hello));
    if (verdict.kind === "refused") return verdict;
    return this.#clients.admitNewcomer(incoming, verdict.headers);
  }

  #ringChanged(state: RingState): void {
    this.#ring = state;
    this.#belonging.follow(state);
    this.#peers.setRing(state);
    this.#clients.setRing(state);
  }

  async #shutDown(): Promise<void> {
    const { listener, engine, log, gate } = this.#parts;
    gate.close();
    this.#contextKeys.close();
    listener.stopAccepting();
    await this.#clients.drain(drainMsMax);
    this.#driver.stop();
    this.#clients.close();
    this.#peers.close();
    this.#keepAlive.stop();
    this.#diskWatch.stop();
    try {
      await this.#store.close();
    } finally {
      // Close the engine and the listener even if another close fails.
      await Promise.allSettled([engine.close(), listener.close()]).then(([engineClosed]) => {
        if (engineClosed.status === "rejected") throw engineClosed.reason;
      });
    }
    log.info("node.closed", { id: this.id });
  }
}

function refusedError(id: NodeId): ClusterError {
  const message = `the staged join of node ${id} was aborted`;
  return new ClusterError("JOIN_ABORTED", `${message}; use an empty data directory to join again`);
}
