/**
 * Connects clients to the core. Authorizes requests, maps per-connection request IDs to node-wide
 * IDs, verifies and signs causal contexts, and enforces per-connection limits.
 */

import { type Failed, failed } from "../../core/base/failure.ts";
import type { NodeId, RequestId } from "../../core/base/ids.ts";
import type { Key } from "../../core/base/key.ts";
import { NumberTable } from "../../core/base/number-table.ts";
import type { Command, Result } from "../../core/commands.ts";
import type { Message } from "../../core/messages.ts";
import type { Seen } from "../../core/protocol/context-token.ts";
import type { RingState } from "../../core/ring/ring-state.ts";
import { type CausalContext, emptyContext } from "../../core/versions/versions.ts";
import type { KeepAlive } from "../../transport/keep-alive.ts";
import type { Turn } from "../../transport/outbox.ts";
import type { Headers } from "../../transport/sockets.ts";
import type { ClientVerdict, Knock, Pass } from "../auth/authenticator.ts";
import { type Principal, refusalOfCommand } from "../auth/authorization.ts";
import type { Contexts } from "../auth/context-keys.ts";
import type { Admission, Incoming } from "../listener/listener.ts";
import { type Log, seldom } from "../logging/log.ts";
import { type ClientLimits, ClientLink, type Sent } from "./client-connection.ts";

type AdminCommand = Command & { readonly kind: "admin" };
type PutCommand = Command & { readonly kind: "put" };
type Found = Result & { readonly kind: "found" };
type Stored = Result & { readonly kind: "stored" };

export interface ClientGate {
  judgeClient(knock: Knock): ClientVerdict;
  judgeAgain(pass: Pass): Pass | undefined;
}

export interface ClientsParts {
  readonly ring: RingState;
  readonly contexts: Contexts;
  readonly turn: Turn;
  readonly keepAlive: KeepAlive;
  readonly log: Log;
  readonly limits: ClientLimits;
  readonly gate: ClientGate;
  /** `by` names the caller in the audit log. */
  submit(id: RequestId, command: Command, by: string): void;
  /** Handles a server-level command, such as join. Returns false if the core must handle it. */
  answerOwn(command: AdminCommand, by: string, answer: (result: Result) => void): boolean;
}

/** The recipient of a result: a connection or an in-process callback. */
type Waiting =
  | {
      readonly link: ClientLink;
      readonly request: RequestId;
      readonly key: Key | undefined;
    }
  | { readonly link: undefined; readonly answer: (result: Result) => void };

interface Visit {
  readonly remote: string;
  pass: Pass;
  /** The caller's name in the audit log. */
  by: string;
}

const retryAfterMs = 50;
const refusedMs = 1_000;

export class Clients {
  readonly #parts: ClientsParts;
  readonly #sayRefused: (said: object) => void;
  readonly #links = new Map<ClientLink, Visit>();
  readonly #waiting = new NumberTable<Waiting>();
  #last: RequestId = 0;
  #ring: RingState;
  #down: readonly NodeId[] = [];
  #isLeaving = false;
  #onIdle: (() => void) | undefined;

  constructor(parts: ClientsParts) {
    this.#parts = parts;
    this.#sayRefused = seldom(
      (said, suppressed) => parts.log.audit("command.refused", { ...said, suppressed }),
      refusedMs,
    );
    this.#ring = parts.ring;
  }

  get connections(): number {
    return this.#links.size;
  }

  get inFlight(): number {
    return this.#waiting.size;
  }

  admit(incoming: Incoming): Admission {
    const verdict = this.#parts.gate.judgeClient(incoming);
    if (verdict.kind === "refused") return verdict;
    return this.#admitted(incoming, { pass: verdict, headers: {} });
  }

  /** Accepts a joining node, which uses the client messages. `headers` respond to its proof. */
  admitNewcomer(incoming: Incoming, headers: Headers): Admission {
    return this.#admitted(incoming, { pass: { principal: newcomer }, headers });
  }

  /**
   * Closes connections with a revoked or expired credential. After a CA change, `ca-changed` closes
   * all certificate-authenticated connections, so that TLS verifies them again.
   */
  judgeAgain(more?: "doubt-certificates"): void {
    for (const [link, visit] of this.#links) {
      const isDoubted = more !== undefined && visit.pass.holder !== undefined;
      const pass = isDoubted ? undefined : this.#parts.gate.judgeAgain(visit.pass);
      if (pass === undefined) {
        this.#parts.log.audit("auth.ended", { by: visit.by });
        link.close(1008, "AUTH_FAILED: the token or certificate is no longer valid");
      } else {
        visit.pass = pass;
        visit.by = nameOf(pass, visit.remote);
      }
    }
  }

  #admitted(
    { remote }: Incoming,
    { pass, headers }: { readonly pass: Pass; readonly headers: Headers },
  ): Admission {
    const { turn, keepAlive, limits } = this.#parts;
    const visit: Visit = { remote, pass, by: nameOf(pass, remote) };
    return {
      kind: "admitted",
      headers,
      attach: (socket) => {
        const link: ClientLink = new ClientLink({
          socket,
          turn,
          limits,
          receive: (message) => this.#receive(link, visit, message),
          onEnd: (why) => {
            this.#parts.log.warn("client.closed", { why });
          },
        });
        this.#links.set(link, visit);
        keepAlive.add(socket);
        if (this.#isLeaving) link.send({ kind: "go-away" });
        return {
          onMessage: (bytes) => link.onMessage(bytes),
          onClose: () => {
            keepAlive.delete(socket);
            link.closed();
            this.#links.delete(link);
          },
        };
      },
    };
  }

  /** Submits an in-process request. */
  request(command: Command, by: string, answer: (result: Result) => void): void {
    this.#submit(command, { link: undefined, answer }, by);
  }

  /** Delivers a result from the core. The client may have disconnected. */
  reply(id: RequestId, result: Result): void {
    const waiting = this.#waiting.take(id);
    if (waiting === undefined) return;
    if (waiting.link === undefined) waiting.answer(result);
    else this.#answer(waiting, result);
    if (this.#waiting.size === 0) this.#onIdle?.();
  }

  setRing(ring: RingState): void {
    this.#ring = ring;
    this.#tell();
  }

  setDown(nodes: readonly NodeId[]): void {
    this.#down = nodes;
    this.#tell();
  }

  /** Tells clients to use other nodes, then waits up to `timeoutMs` for requests in flight. */
  drain(timeoutMs: number): Promise<void> {
    this.#isLeaving = true;
    for (const link of this.#links.keys()) link.send({ kind: "go-away" });
    if (this.#waiting.size === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.#onIdle = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  close(): void {
    this.#isLeaving = true;
    for (const id of this.#waiting.keys()) {
      this.reply(id, failed("CLOSED", "the node stopped before the request completed", maybe));
    }
    for (const link of this.#links.keys()) link.close(1001, "the node is shutting down");
  }

  #receive(link: ClientLink, visit: Visit, message: Message): string | undefined {
    if (message.kind === "request") {
      const refusal = this.#admitRequest(link, visit, message);
      if (refusal !== undefined) link.refuse(message.request, refusal);
      return undefined;
    }
    if (message.kind !== "watch-ring") return `clients may not send ${message.kind} messages`;
    link.isWatching = true;
    link.send({ kind: "ring-news", state: this.#ring, down: this.#down });
    return undefined;
  }

  #admitRequest(
    link: ClientLink,
    visit: Visit,
    { request, command, token }: Message & { readonly kind: "request" },
  ): Failed | undefined {
    if (this.#isLeaving) return failed("CLOSED", "the node is shutting down; try another node");
    const { inFlightMax } = this.#parts.limits;
    if (link.inFlight >= inFlightMax) {
      const message = `the connection is at its limit of ${inFlightMax} requests in flight`;
      return failed("OVERLOADED", message, { retryAfterMs });
    }
    if (!link.begin(request)) {
      return failed("INVALID_ARGUMENT", `request ID ${request} is already in use`);
    }
    const opened = this.#allowed(visit, command) ?? this.#opened(command, token);
    if (opened.kind === "failed") {
      link.answer(request, { result: opened, token: undefined });
      return undefined;
    }
    const key = "key" in opened ? opened.key : undefined;
    const { by } = visit;
    const waiting = { link, request, key };
    const isOwn =
      opened.kind === "admin" &&
      this.#parts.answerOwn(opened, by, (result) => this.#answer(waiting, result));
    if (!isOwn) this.#submit(opened, waiting, by);
    return undefined;
  }

  #answer(
    { link, request, key }: Extract<Waiting, { readonly request: RequestId }>,
    result: Result,
  ): void {
    link.answer(request, this.#sealed(result, key));
  }

  /** Returns undefined if the command is allowed. */
  #allowed(visit: Visit, command: Command): Failed | undefined {
    const refusal = refusalOfCommand(visit.pass.principal, command);
    if (refusal === undefined) return undefined;
    const act = command.kind === "admin" ? command.name : command.kind;
    this.#sayRefused({ by: visit.by, act, outcome: refusal.code, why: refusal.message });
    return refusal;
  }

  #submit(command: Command, waiting: Waiting, by: string): void {
    this.#last += 1;
    this.#waiting.add(this.#last, waiting);
    this.#parts.submit(this.#last, command, by);
  }

  /** Verifies `token` and returns the command with the causal context that the token contains. */
  #opened(command: Command, token: Uint8Array | undefined): Command | Failed {
    if (command.kind !== "put") return command;
    if (token === undefined || token.length === 0) {
      // Ignore an unsigned context, because it could be forged.
      return command.context === undefined ? command : { ...command, context: undefined };
    }
    const opened = this.#parts.contexts.open(token, command.key);
    if (opened.kind === "failed") return opened;
    return withContext(command, opened);
  }

  #sealed(result: Result, key: Key | undefined): Sent {
    if (result.kind !== "found" && result.kind !== "stored") return { result, token: undefined };
    if (key === undefined || isEmpty(result.context)) return { result, token: undefined };
    const token = this.#parts.contexts.seal(result, key);
    return { result: withoutContext(result), token };
  }

  #tell(): void {
    const news = { kind: "ring-news", state: this.#ring, down: this.#down } as const;
    for (const link of this.#links.keys()) if (link.isWatching) link.send(news);
  }
}

const newcomer: Principal = { name: "node", role: "newcomer", scopes: undefined };
const maybe = { applied: "maybe" } as const;

/**
 * Copies fields explicitly. A spread with an override takes V8's slow path and also slows later
 * reads of the copy.
 */
function withContext(put: PutCommand, { context, fastest }: Seen): PutCommand {
  const {
    kind,
    key,
    value,
    ttlMs,
    expiresAt,
    olderSiblings,
    operation,
    w,
    strict,
    deadlineMs,
    trace,
  } = put;
  return {
    kind,
    key,
    context,
    fastest,
    value,
    ttlMs,
    expiresAt,
    olderSiblings,
    operation,
    w,
    strict,
    deadlineMs,
    trace,
  };
}

function withoutContext(result: Found | Stored): Result {
  const { kind, fastest, trace } = result;
  const context = emptyContext;
  if (kind === "stored") return { kind, context, fastest, acks: result.acks, trace };
  const { values, degraded, written, expiries } = result;
  return { kind, values, context, fastest, degraded, written, expiries, trace };
}

function nameOf({ principal }: Pass, remote: string): string {
  return `${principal.name} at ${remote}`;
}

function isEmpty({ vector, dots }: CausalContext): boolean {
  return vector.length === 0 && dots.length === 0;
}
