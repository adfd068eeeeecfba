/**
 * A simulated cluster with a coordinator, replica handler and store per node. By default, messages
 * arrive immediately and in order. Events are appended to `log`, and the test advances time.
 */

import { Coordinator } from "../../../src/core/coordinator/coordinator.ts";
import type { EffectSink, Notice } from "../../../src/core/events.ts";
import type { MarkerView, PeerView } from "../../../src/core/node-context.ts";
import { PeerClocks } from "../../../src/core/peers/peer-clocks.ts";
import { ReplicaHandler } from "../../../src/core/quorum/replica.ts";
import { storedReply } from "../../../src/core/quorum/write-replies.ts";
import { type QuorumTuning, quorumDefaults } from "../../../src/core/requests/pending-request.ts";
import type { DataCommand } from "../../../src/core/requests/validate.ts";
import { DueExpiries } from "../../../src/executor/due-expiries.ts";
import type { NodeId, Partition } from "../../../src/model/base/ids.ts";
import { type Key, keyOf } from "../../../src/model/base/key.ts";
import { seededRandom } from "../../../src/model/base/random.ts";
import { Ring, type RingView } from "../../../src/model/ring/ring.ts";
import type { RingState } from "../../../src/model/ring/ring-state.ts";
import type { CausalContext, Versions } from "../../../src/model/versions/versions.ts";
import type { Result } from "../../../src/protocol/commands.ts";
import type { Message, ReplicaMessage, ReplicaStatus } from "../../../src/protocol/messages.ts";
import { MemoryStore } from "../harness/memory-store.ts";
import { Network } from "../harness/network.ts";
import { stubContext, stubPeers } from "../harness/node-context.ts";
import { membersOf, ringWith } from "../harness/rings.ts";
import { forEachOutcome } from "../harness/single-writes.ts";

/** The defaults are three nodes, n = 3, r = w = 2 and the owners 1, 2 and 3. */
export interface QuorumClusterOptions {
  readonly nodes?: number;
  readonly n?: number;
  readonly r?: number;
  readonly w?: number;
  readonly owners?: readonly NodeId[];
  readonly future?: readonly NodeId[] | undefined;
  /** Nodes in the second data centre. */
  readonly away?: readonly NodeId[];
  readonly tuning?: Partial<QuorumTuning>;
  /** Replaces the ring in which every key is in partition 0. */
  readonly ring?: RingState;
}

interface Envelope {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly message: Message;
}

type Link = "open" | "held" | "lost";

export class QuorumNode {
  readonly store: MemoryStore;
  readonly dead = new Set<NodeId>();
  readonly contactChangedAt = new Map<NodeId, number>();
  readonly latencies = new Map<NodeId, number>();
  readonly replies: { node: NodeId; tookMs: number }[] = [];
  readonly timeouts: NodeId[] = [];
  /**
   * Peers that this node's failure detector treats as unresponsive. `recordSlowRequest` returns
   * true for them.
   */
  readonly silentPeers = new Set<NodeId>();
  /** Live peers whose health verdict is `unresponsive`. */
  readonly unresponsivePeers = new Set<NodeId>();
  /** Peers for which this node does not know the current incarnation (process start time). */
  readonly unknownIncarnations = new Set<NodeId>();
  replicaState: ReplicaStatus = "current";
  /**
   * Simulates a node that is starting. While true, the node has not synced its GC watermark with
   * its peers, so its replica serves no data.
   */
  isStarting = false;
  ring: RingView;
  readonly coordinator: Coordinator;
  readonly replica: ReplicaHandler;

  constructor(cluster: QuorumCluster, id: NodeId, options: QuorumClusterOptions) {
    const { r = 2, w = 2, tuning } = options;
    this.store = new MemoryStore(1, id);
    this.ring = options.ring ? new Ring(options.ring, id) : quorumRingOf(options, id);
    const { dead } = this;
    const full = new Set<NodeId>();
    const fieldsOf = (node: NodeId) => ({
      isUp: node === id || !dead.has(node),
      fullUntil:
        full.has(node) || (node === id && this.store.failure === "DISK_FULL") ? 1 : undefined,
      hasContact: !this.unresponsivePeers.has(node),
      contactChangedAt: this.contactChangedAt.get(node) ?? Number.NEGATIVE_INFINITY,
      latencyMs: this.latencies.get(node) ?? (node === id ? 0 : 1),
    });
    const peers: PeerView = {
      ...stubPeers(fieldsOf, id),
      get version() {
        return [...dead].reduce((bits, node) => bits | (1 << node), 0);
      },
      recordLatency: (node, tookMs) => this.replies.push({ node, tookMs }),
      recordSlowRequest: (node) => this.silentPeers.has(node),
      recordTimeout: (node) => this.timeouts.push(node),
      recordFullDisk: (node) => full.add(node),
    };
    // A marker follows the requests on their link, so a held link leaves it unanswered.
    // A lost link loses only requests and replies. The marker is answered and shows the loss.
    const markers: MarkerView = {
      poll: (now, node, _lane, dueAt) =>
        now >= dueAt && cluster.linkOf(id, node) !== "held" ? "cleared" : "pending",
    };
    const deps = {
      ...stubContext(),
      markers,
      self: id,
      effects: cluster.effectSinkFor(id, this),
      ring: () => this.ring,
      peers,
      r,
      w,
      replicaState: { of: () => this.replicaState },
      watermarks: { isCurrent: () => !this.isStarting },
      random: seededRandom(id),
      started: cluster.started,
      startedOf: (node: NodeId) =>
        this.unknownIncarnations.has(node) ? undefined : cluster.started,
      scheduleFlush: () => cluster.schedule(0, () => this.coordinator.flush(cluster.now)),
      peerClocks: new PeerClocks(stubContext()),
      tuning: { ...quorumDefaults, ...tuning },
      slowRequests: { track: (_: unknown, answer: unknown) => answer },
    };
    const leader = { dueExpiries: new DueExpiries(), executions: { isActive: false } };
    this.coordinator = new Coordinator({ stateReporter: { tick() {} }, leader, ...deps });
    this.replica = new ReplicaHandler(deps);
  }
}

/** Maps every key to partition 0. */
class SinglePartitionRing extends Ring {
  override partitionOf(): Partition {
    return 0;
  }
}

/** Builds a ring of 16 partitions, of which only partition 0 is used. */
export function quorumRingOf(options: QuorumClusterOptions, self: NodeId): RingView {
  const { nodes = 3, n = 3, owners = [1, 2, 3], future: to = [], away = [] } = options;
  const members = membersOf(nodes).map((one) =>
    away.includes(one.id) ? { ...one, dc: "dc2" } : one,
  );
  const all = Array.from({ length: 16 }, () => owners);
  const moves = to.length === 0 ? [] : all.map((_, partition) => ({ partition, to }));
  return new SinglePartitionRing(ringWith(members, all, { n, moves }), self);
}

export class QuorumCluster extends Network<QuorumNode> {
  /** Start time of every node. */
  readonly started = 1_000;
  readonly log: string[] = [];
  readonly results: Result[] = [];
  readonly #links = new Map<string, Link>();
  /** Request ID of the most recently sent message. */
  lastRequest = 0;
  readonly #held: Envelope[] = [];
  #operations = 0;

  constructor(options: QuorumClusterOptions = {}) {
    super();
    for (let id = 1; id <= (options.nodes ?? 3); id++)
      this.nodes.set(id, new QuorumNode(this, id, options));
  }

  /** Takes a node down. All peers consider it dead, and all messages to or from it are dropped. */
  down(id: NodeId): void {
    for (const [peer, node] of this.nodes) {
      if (peer !== id) node.dead.add(id);
      this.link(peer, id, "lost");
      this.link(id, peer, "lost");
    }
  }

  up(id: NodeId): void {
    for (const [peer, node] of this.nodes) {
      node.dead.delete(id);
      this.link(peer, id, "open");
      this.link(id, peer, "open");
    }
  }

  linkOf(from: NodeId, to: NodeId): Link {
    return this.#links.get(`${from}>${to}`) ?? "open";
  }

  link(from: NodeId, to: NodeId, state: Link): void {
    if (from !== to) this.#links.set(`${from}>${to}`, state);
    if (state !== "open") return;
    const freed = this.#held.filter((envelope) => envelope.from === from && envelope.to === to);
    for (const envelope of freed) {
      this.#held.splice(this.#held.indexOf(envelope), 1);
      this.schedule(0, () => this.#deliver(envelope));
    }
  }

  /** Runs commands in one turn, with `at` as coordinator. The results are appended to `results`. */
  request(at: NodeId, ...commands: DataCommand[]): void {
    for (const command of commands) {
      this.node(at).coordinator.request(this.now, command, (result) => {
        this.results.push(result);
        this.log.push(`n${at} answers ${this.describe(result)}`);
      });
    }
    this.drain();
  }

  /** Delivers a command as if node 5 had forwarded it. */
  receiveForwarded(
    to: NodeId,
    command: DataCommand,
    { started = this.started, receiver = this.started } = {},
  ): void {
    const message = { kind: "forward" as const, request: 1, started, receiver, command };
    this.node(to).coordinator.receive(this.now, 5, message);
  }

  tick(): void {
    for (const { coordinator } of this.nodes.values()) coordinator.tick(this.now);
  }

  get(key: Key, overrides: Partial<DataCommand & { kind: "get" }> = {}): DataCommand {
    const defaults = { r: undefined, strict: false, deadlineMs: 5_000, trace: false };
    return { kind: "get", key, ...defaults, ...overrides };
  }

  scan(overrides: Partial<DataCommand & { kind: "scan" }> = {}): DataCommand {
    const all = { partition: 0, bucket: "", prefix: new Uint8Array(0), after: undefined };
    return { kind: "scan", ...all, limit: 10, deadlineMs: 5_000, ...overrides };
  }

  put(key: Key, value: string | undefined, overrides: Partial<DataCommand & { kind: "put" }> = {}) {
    this.#operations += 1;
    const command: DataCommand & { kind: "put" } = {
      kind: "put",
      key,
      context: undefined,
      value: value === undefined ? undefined : new TextEncoder().encode(value),
      ttlMs: 0,
      operation: { at: this.now, nonce: this.#operations, retried: false },
      w: undefined,
      strict: false,
      deadlineMs: 5_000,
      trace: false,
      ...overrides,
    };
    return command;
  }

  effectSinkFor(self: NodeId, node: QuorumNode): EffectSink {
    return {
      send: (to, message) => this.#send({ from: self, to, message }),
      store: (work, then) => {
        node.store.submit(work, (outcome) => {
          this.schedule(0, () => {
            forEachOutcome(work, outcome, ({ kind }, own) => {
              const isLogged = ["durable", "replicated", "failed"].includes(own.kind);
              const what = own.kind === "failed" ? own.code : own.kind;
              if (isLogged) this.log.push(`n${self} ${kind}: ${what}`);
            });
            then(outcome, this.now);
          });
        });
      },
      notice: (notice) => this.log.push(`n${self} notes ${noticeText(notice)}`),
    };
  }

  describe(result: Result): string {
    switch (result.kind) {
      case "found": {
        const values = result.values.map((value) => new TextDecoder().decode(value));
        const flag = result.degraded ? ", degraded" : "";
        const seen = contextText(result.context);
        const what = values.join(" | ") || "nothing";
        return `found ${what} ${seen}, fastest n${result.fastest}${flag}`;
      }
      case "stored":
        return `stored, ${result.acks} acks, context ${contextText(result.context)}`;
      case "page": {
        const keys = result.entries.map(({ key }) => new TextDecoder().decode(key.bytes));
        return `page ${keys.join(" ")}${result.next === undefined ? "" : ", more"}`;
      }
      case "failed":
        return `${result.code} (applied: ${result.applied}) ${result.message}`;
      default:
        return result.kind;
    }
  }

  #send(envelope: Envelope): void {
    if ("request" in envelope.message) this.lastRequest = envelope.message.request;
    const state = this.linkOf(envelope.from, envelope.to);
    const suffix = state === "open" ? "" : ` (${state})`;
    this.log.push(`n${envelope.from} > n${envelope.to} ${messageText(envelope.message)}${suffix}`);
    if (state === "open") this.schedule(0, () => this.#deliver(envelope));
    else if (state === "held") this.#held.push(envelope);
  }

  #deliver({ from, to, message }: Envelope): void {
    const node = this.node(to);
    const { kind } = message;
    const isRelayed = message.kind === "write" && message.relay.length > 0;
    const isReplicaRequest = ["read", "read-batch", "write", "write-batch", "list"].includes(kind);
    if (message.kind === "read-batch-reply")
      node.coordinator.receiveReplies(this.now, from, message.replies, 0);
    else if (message.kind === "write-batch-reply")
      node.coordinator.receiveReplies(this.now, from, message.stored.map(storedReply), 0);
    else if (isReplicaRequest && !isRelayed) node.replica.receive(this.now, from, message);
    else node.coordinator.receive(this.now, from, message as ReplicaMessage);
  }
}

export function keyNamed(name: string): Key {
  return keyOf("", new TextEncoder().encode(name));
}

/**
 * Formats a causal context. Merges contiguous dots into the version vector, so that equivalent
 * contexts print the same.
 */
function contextText({ vector, dots }: CausalContext): string {
  const known = new Map(vector.map(({ actor, counter }) => [actor, counter]));
  const beyond: string[] = [];
  for (const { actor, counter } of dots) {
    if (counter === (known.get(actor) ?? 0) + 1) known.set(actor, counter);
    else beyond.push(`${nodeOf(actor)}:${counter}`);
  }
  const reached = [...known].sort().map(([actor, counter]) => `${nodeOf(actor)}:${counter}`);
  return `{${[...reached, ...beyond].join(" ")}}`;
}

function nodeOf(actor: string): string {
  return `n${Number(`0x${actor}`)}`;
}

function versionsText(versions: Versions): string {
  const { siblings, vector, dots } = versions;
  const values = siblings.map(({ value }) => new TextDecoder().decode(value));
  if (vector.length + dots.length + siblings.length === 0) return "nothing";
  return `${values.join(" | ") || "deleted"} ${contextText(versions)}`;
}

function messageText(message: Message): string {
  switch (message.kind) {
    case "read":
      return message.full ? "read" : "read digest";
    case "read-reply": {
      const { failure, replicaState, versions } = message;
      if (failure !== undefined) return `fails ${failure}`;
      const whole = versions === undefined ? "digest" : versionsText(versions);
      return `has ${whole}${replicaState === "current" ? "" : `, ${replicaState}`}`;
    }
    case "write": {
      const hints = message.hintFor.map((node) => `n${node}`).join(" ");
      const relay = message.relay.map((node) => `n${node}`).join(" ");
      const suffix = `${hints && ` for ${hints}`}${relay && ` to pass on to ${relay}`}`;
      return `${message.repair ? "repair" : "write"} ${versionsText(message.versions)}${suffix}`;
    }
    case "read-batch":
      return `${message.reads.length} × ${messageText(message.reads[0]!)}`;
    case "write-batch": {
      const hints = message.writes[0]!.hintFor.map((node) => ` for n${node}`).join("");
      return `${message.writes.length} writes${hints}`;
    }
    case "write-reply":
      return `${message.outcome}${message.failure === undefined ? "" : ` ${message.failure}`}`;
    case "forward": {
      const isRetried = message.command.kind === "put" && message.command.operation.retried;
      return `forward${isRetried ? ", retried" : ""}`;
    }
    case "forward-reply":
      return `forwarded: ${message.result.kind}`;
    case "list-reply":
      return `lists ${message.entries.length} keys${message.isEnd ? "" : ", more"}`;
    default:
      return message.kind;
  }
}

function noticeText(notice: Notice): string {
  switch (notice.kind) {
    case "hint-kept":
      return `a hint kept for n${notice.target}`;
    case "read-repair":
      return `n${notice.node} is behind`;
    case "hedged":
      return `a hedge: n${notice.node}`;
    default:
      return notice.kind;
  }
}
