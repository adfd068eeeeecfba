/**
 * Connects WebSocket and HTTP clients to the core. Authorizes requests, assigns node-wide request
 * IDs, verifies and signs causal contexts, and enforces the limits of each WebSocket connection.
 */

import {
  clearTimeout,
  dateNow,
  performance,
  setTimeout,
} from "../../../native-free-engine/base/real-timers.ts";
import { type Failed, failed } from "../../core/base/failure.ts";
import type { NodeId, RequestId } from "../../core/base/ids.ts";
import type { Key } from "../../core/base/key.ts";
import { NumberTable } from "../../core/base/number-table.ts";
import type { Command, Result, SendTime } from "../../core/commands.ts";
import type { Message } from "../../core/messages.ts";
import type { ContextPayload } from "../../core/protocol/context-token.ts";
import { type RingState, withoutCertificates } from "../../core/ring/ring-state.ts";
import type { Operation } from "../../core/versions/operations.ts";
import { type CausalContext, emptyContext } from "../../core/versions/versions.ts";
import { withoutWatermark } from "../../core/versions/watermark-context.ts";
import type { KeepAlive } from "../../transport/keep-alive.ts";
import type { OutboxFlusher } from "../../transport/outbox.ts";
import type { Headers } from "../../transport/sockets.ts";
import type { Authenticator, ClientGrant } from "../auth/authenticator.ts";
import {
  auditName,
  authorizeCommand,
  type Caller,
  type Principal,
  restrictToScopes,
} from "../auth/authorization.ts";
import type { ContextSigner } from "../auth/context-keys.ts";
import type { Admission, IncomingConnection } from "../listener/listener.ts";
import { type Log, throttleLog } from "../logging/log.ts";
import { opOf, type ProtocolStats, type RequestStats } from "../metrics/request-metrics.ts";
import { PauseDetector, sendTimeAt, WriteAgeEstimator } from "../requests/request-age.ts";
import { scanWithinScope } from "../requests/scoped-scan.ts";
import { ClientConnection, type ClientLimits, type SignedResult } from "./client-connection.ts";
import type { StartRead } from "./read-window.ts";

type AdminCommand = Command & { readonly kind: "admin" };
type PutCommand = Command & { readonly kind: "put" };
type Found = Result & { readonly kind: "found" };
type Stored = Result & { readonly kind: "stored" };

export type ClientAuthenticator = Pick<Authenticator, "authenticateClient" | "revalidateClient">;

export interface ClientsDeps {
  readonly ring: RingState;
  readonly contexts: ContextSigner;
  readonly flusher: OutboxFlusher;
  readonly keepAlive: KeepAlive;
  readonly log: Log;
  readonly limits: ClientLimits;
  readonly stats: ProtocolStats;
  readonly auth: ClientAuthenticator;
  /** The node's wall clock. Default: `Date.now`. */
  readonly wallTime?: () => number;
  /** Passes a command to the node's state machine. `by` names the caller in the audit log. */
  submit(id: RequestId, command: Command, by: string): void;
  /** Handles commands that the server intercepts, such as join. Returns false for others. */
  handleLocally(command: AdminCommand, by: string, answer: (result: Result) => void): boolean;
}

/** The recipient of a result: a connection or an in-process callback. */
type ReplyTarget = ClientReplyTarget | { connection: undefined; answer(result: Result): void };

interface ClientReplyTarget {
  readonly connection: ClientConnection;
  readonly request: RequestId;
  readonly key: Key | undefined;
  /** Where the request is counted. Undefined for a joining node, which is not a client. */
  readonly stats: RequestStats | undefined;
  readonly receivedAt: number;
  /** The operation ID of a write. */
  readonly operation: Operation | undefined;
  readonly writeAges: WriteAgeEstimator;
  /** Set for a get or a scan. */
  startRead: StartRead | undefined;
}

interface ConnectedClient {
  readonly remote: string;
  grant: ClientGrant;
  /** The caller's name in the audit log. */
  by: string;
  readonly writeAges: WriteAgeEstimator;
}

const retryAfterMs = 50;
const refusalLogIntervalMs = 1_000;

export class Clients {
  readonly #deps: ClientsDeps;
  readonly #logRefusal: (fields: object) => void;
  readonly #connections = new Map<ClientConnection, ConnectedClient>();
  readonly #replyTargets = new NumberTable<ReplyTarget>();
  readonly #pauses = new PauseDetector();
  readonly #wallTime: () => number;
  #lastRequestId: RequestId = 0;
  /** The ring for clients. It has no certificates, which protocol 1 clients cannot decode. */
  #ring: RingState;
  #downNodes: readonly NodeId[] = [];
  #isDraining = false;
  #isClosed = false;
  #onDrained: (() => void) | undefined;

  constructor(deps: ClientsDeps) {
    this.#deps = deps;
    this.#wallTime = deps.wallTime ?? (() => dateNow());
    this.#logRefusal = throttleLog(
      (fields, suppressed) => deps.log.audit("command.refused", { ...fields, suppressed }),
      refusalLogIntervalMs,
    );
    this.#ring = withoutCertificates(deps.ring);
  }

  get connectionCount(): number {
    return this.#connections.size;
  }

  get inFlightCount(): number {
    return this.#replyTargets.size;
  }

  /** Authenticates a client connection, then accepts or refuses it. */
  admit(incoming: IncomingConnection): Admission {
    const result = this.#deps.auth.authenticateClient(incoming);
    if (result.kind === "refused") return result;
    return this.#accept(incoming, result, {});
  }

  /** Accepts a joining node as a restricted client. Adds `headers` to the handshake response. */
  admitJoiningNode(
    incoming: IncomingConnection,
    headers: Headers,
    revocation: () => string | undefined,
  ): Admission {
    return this.#accept(incoming, { principal: { ...joiningNodePrincipal, revocation } }, headers);
  }

  /**
   * Closes connections with a revoked or expired credential. If `cause` is `ca-changed`, also
   * closes all connections that used a certificate, so that TLS verifies them against the new CA.
   */
  revalidate(cause?: "ca-changed"): void {
    for (const [connection, caller] of this.#connections) {
      const mustReconnect = cause !== undefined && caller.grant.identity !== undefined;
      const grant = mustReconnect ? undefined : this.#deps.auth.revalidateClient(caller.grant);
      if (grant === undefined) {
        this.#deps.log.audit("auth.ended", { by: caller.by });
        connection.close(1008, "AUTH_FAILED: the token or certificate is no longer valid");
      } else {
        caller.grant = grant;
        caller.by = auditName(grant.principal, caller.remote);
      }
    }
  }

  #accept({ remote }: IncomingConnection, grant: ClientGrant, headers: Headers): Admission {
    const { flusher, keepAlive, limits } = this.#deps;
    const writeAges = new WriteAgeEstimator(this.#pauses, performance.now(), this.#wallTime());
    const caller: ConnectedClient = {
      remote,
      grant,
      by: auditName(grant.principal, remote),
      writeAges,
    };
    return {
      kind: "admitted",
      headers,
      attach: (socket) => {
        const connection: ClientConnection = new ClientConnection({
          socket,
          flusher,
          limits,
          receive: (message) => this.#receive(connection, caller, message),
          onAbort: (why) => this.#deps.log.warn("client.closed", { why }),
        });
        this.#connections.set(connection, caller);
        keepAlive.add(socket);
        if (this.#isDraining) connection.send({ kind: "go-away" });
        return {
          onMessage: (bytes) => connection.onMessage(bytes),
          onClose: () => {
            keepAlive.delete(socket);
            connection.markClosed();
            this.#connections.delete(connection);
          },
        };
      },
    };
  }

  /**
   * Authorizes and runs a command that did not arrive on a WebSocket. `token` is the signed context
   * of a write. The `next` key of a scan may be outside the caller's scope and must be concealed.
   */
  execute(
    caller: Caller,
    command: Command,
    token: Uint8Array | undefined,
    answer: (signed: SignedResult) => void,
  ): void {
    // Without the caller's clock, only a pause of this process shows that a write is late.
    const sentAt = this.#wallTime() - this.#pauses.httpBacklogAgeMs(performance.now());
    const sent =
      command.kind === "put" ? (command.sent ?? sendTimeAt(command, sentAt, true)) : undefined;
    const verified = this.#isClosed
      ? failed("NOT_READY", "the node has stopped; use another node")
      : (this.authorize(caller, command) ??
        this.#verifyContext(restrictToScopes(caller.principal, command), token, sent));
    const key = "key" in command ? command.key : undefined;
    if (verified.kind === "failed") answer({ result: verified, token: undefined });
    else this.request(verified, caller.by, (result) => answer(this.#signContext(result, key)));
  }

  /** Returns `sent` for an HTTP write on a closed connection, if its caller may have given up. */
  abandonedSendTime(): SendTime | undefined {
    const ageMs = this.#pauses.httpBacklogAgeMs(performance.now());
    const at = this.#wallTime() - ageMs;
    // Without a pause, a close proves nothing: some callers half-close and still read the response.
    return ageMs > 0 ? { at, deadlineAt: at, isAwaited: false } : undefined;
  }

  /** Submits a request that comes from this process rather than from a client connection. */
  request(command: Command, by: string, answer: (result: Result) => void): void {
    this.#submit(command, { connection: undefined, answer }, by);
  }

  /** Sends the result of request `id` to its caller, unless the caller has disconnected. */
  reply(id: RequestId, result: Result): void {
    const target = this.#replyTargets.take(id);
    if (target === undefined) return;
    if (target.connection === undefined) target.answer(result);
    else this.#respond(target, result);
    if (this.#replyTargets.size === 0) this.#onDrained?.();
  }

  setRing(ring: RingState): void {
    this.#ring = withoutCertificates(ring);
    this.#notifyRingWatchers();
  }

  /** Tells subscribed clients which nodes to query last: those unreachable or rebuilding. */
  setDown(nodes: readonly NodeId[]): void {
    this.#downNodes = nodes;
    this.#notifyRingWatchers();
  }

  /** Tells clients to use other nodes, then waits up to `timeoutMs` for requests in flight. */
  drain(timeoutMs: number): Promise<void> {
    this.#isDraining = true;
    for (const connection of this.#connections.keys()) connection.send({ kind: "go-away" });
    if (this.#replyTargets.size === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.#onDrained = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  close(): void {
    this.#isDraining = true;
    this.#isClosed = true;
    this.#pauses.stop();
    const stopped = failed("CLOSED", "the node stopped before the request completed", maybeApplied);
    for (const id of this.#replyTargets.keys()) this.reply(id, stopped);
    for (const connection of this.#connections.keys())
      connection.close(1001, "the node is shutting down");
  }

  #receive(
    connection: ClientConnection,
    caller: ConnectedClient,
    message: Message,
  ): string | undefined {
    if (message.kind === "request") {
      const { request, command } = message;
      const key = "key" in command ? command.key : undefined;
      const isClient = caller.grant.principal.role !== "newcomer";
      const stats = isClient ? this.#deps.stats[opOf(command)] : undefined;
      const target = {
        connection,
        request,
        key,
        stats,
        receivedAt: performance.now(),
        startRead: undefined,
        operation: command.kind === "put" ? command.operation : undefined,
        writeAges: caller.writeAges,
      };
      const refusal = this.#admitRequest(target, caller, message);
      if (refusal !== undefined) {
        connection.refuse(request, refusal);
        recordRequest(target, refusal);
      }
      return undefined;
    }
    if (message.kind !== "watch-ring") return `clients may not send ${message.kind} messages`;
    connection.isWatchingRing = true;
    if (message.wallTime !== undefined)
      caller.writeAges.setClientClock(message.wallTime, performance.now());
    connection.send({ kind: "ring-news", state: this.#ring, down: this.#downNodes });
    return undefined;
  }

  #admitRequest(
    target: ClientReplyTarget,
    caller: ConnectedClient,
    { request, command, token }: Message & { readonly kind: "request" },
  ): Failed | undefined {
    if (this.#isDraining) return failed("CLOSED", "the node is shutting down; try another node");
    const { connection } = target;
    const { inFlightMax } = this.#deps.limits;
    if (connection.inFlightCount >= inFlightMax) {
      const message = `the connection is at its limit of ${inFlightMax} requests in flight`;
      return failed("OVERLOADED", message, { retryAfterMs });
    }
    if (!connection.beginRequest(request)) {
      return failed("INVALID_ARGUMENT", `request ID ${request} is already in use`);
    }
    const { by } = caller;
    const { principal } = caller.grant;
    const sent =
      command.kind === "put"
        ? target.writeAges.sendTimeOf(command, target.receivedAt, this.#wallTime())
        : undefined;
    const verified =
      this.authorize({ principal, by }, command) ??
      this.#verifyContext(restrictToScopes(principal, withImpliedWatermark(command)), token, sent);
    if (verified.kind === "failed") {
      this.#respond(target, verified);
      return undefined;
    }
    if (verified.kind === "get" || verified.kind === "scan") {
      target.startRead = (hasWaited) => {
        if (hasWaited && performance.now() - target.receivedAt >= verified.deadlineMs) {
          const problem = `the read waited ${verified.deadlineMs} ms for earlier replies to be sent`;
          this.#respond(target, failed("READ_TIMEOUT", `${problem}; raise the timeout`));
        } else if (verified.kind === "scan" && principal.scopes !== undefined) {
          scanWithinScope(
            verified,
            (scan, answer) => this.request(scan, by, answer),
            (result) => this.#respond(target, result),
          );
        } else this.#submit(verified, target, by);
      };
      connection.queueRead(target.startRead);
      return undefined;
    }
    const isHandledByServer =
      verified.kind === "admin" &&
      this.#deps.handleLocally(verified, by, (result) => this.#respond(target, result));
    if (!isHandledByServer) this.#submit(verified, target, by);
    return undefined;
  }

  #respond(target: ClientReplyTarget, result: Result): void {
    const { connection, startRead } = target;
    if (startRead !== undefined && !connection.finishRead(startRead, result)) return;
    if (result.kind === "failed" && result.code === "NOT_READY" && target.operation !== undefined)
      target.writeAges.recordRefusal(target.operation, performance.now());
    target.connection.respond(target.request, this.#signContext(result, target.key));
    recordRequest(target, result);
  }

  /** Logs and returns a FORBIDDEN failure, or returns undefined if the command is allowed. */
  authorize(caller: Caller, command: Command): Failed | undefined {
    const refusal = authorizeCommand(caller.principal, command);
    if (refusal === undefined) return undefined;
    const act = command.kind === "admin" ? command.name : command.kind;
    this.#logRefusal({ by: caller.by, act, outcome: refusal.code, why: refusal.message });
    return refusal;
  }

  #submit(command: Command, target: ReplyTarget, by: string): void {
    this.#lastRequestId += 1;
    this.#replyTargets.add(this.#lastRequestId, target);
    this.#deps.submit(this.#lastRequestId, command, by);
  }

  /** Verifies the client's signed causal context (`token`) and adds it and `sent` to a put command. */
  #verifyContext(
    command: Command,
    token: Uint8Array | undefined,
    sent: SendTime | undefined,
  ): Command | Failed {
    if (command.kind !== "put") return command;
    if (token === undefined || token.length === 0) {
      // Ignore an unsigned context, because it could be forged.
      return withContext(command, undefined, sent);
    }
    const verified = this.#deps.contexts.open(token, command.key);
    if (verified.kind === "failed") return verified;
    return withContext(command, verified, sent);
  }

  #signContext(result: Result, key: Key | undefined): SignedResult {
    if (result.kind !== "found" && result.kind !== "stored") return { result, token: undefined };
    if (key === undefined || isContextEmpty(result.context)) return { result, token: undefined };
    const token = this.#deps.contexts.seal(result, key);
    return { result: withoutContext(result), token };
  }

  #notifyRingWatchers(): void {
    const update = { kind: "ring-news", state: this.#ring, down: this.#downNodes } as const;
    for (const connection of this.#connections.keys())
      if (connection.isWatchingRing) connection.send(update);
  }
}

const joiningNodePrincipal: Principal = { name: "node", role: "newcomer", scopes: undefined };
const maybeApplied = { applied: "maybe" } as const;

/** A released client does not say whether a read belongs to a session. */
function withImpliedWatermark(command: Command): Command {
  if (command.kind !== "get" || command.watermark !== undefined) return command;
  const { kind, key, r, strict, deadlineMs, trace } = command;
  return { kind, key, r, strict, deadlineMs, trace, watermark: "implied" };
}

/**
 * Returns a copy of `put` with the verified context. The fields are listed explicitly, because a
 * copy made with object spread is slower to create and to read in V8.
 */
function withContext(
  put: PutCommand,
  verified: ContextPayload | undefined,
  sent: SendTime | undefined,
): PutCommand {
  return {
    kind: put.kind,
    key: put.key,
    context: verified && withoutWatermark(verified.context),
    fastest: verified?.fastest ?? 0,
    value: put.value,
    ttlMs: put.ttlMs,
    expiresAt: put.expiresAt,
    olderSiblings: put.olderSiblings,
    writtenAt: put.writtenAt,
    // A set with a context is an ordinary put.
    readFirst: verified === undefined ? put.readFirst : undefined,
    sent,
    operation: put.operation,
    w: put.w,
    strict: put.strict,
    deadlineMs: put.deadlineMs,
    trace: put.trace,
  };
}

function recordRequest({ stats, receivedAt }: ClientReplyTarget, result: Result): void {
  stats?.record(result.kind === "failed" ? result.code : "OK", performance.now() - receivedAt);
}

function withoutContext(result: Found | Stored): Result {
  const { kind, fastest, trace } = result;
  const context = emptyContext;
  if (kind === "stored")
    return { kind, context, fastest, acks: result.acks, degraded: result.degraded, trace };
  const { values, degraded, written, expiries } = result;
  return { kind, values, context, fastest, degraded, written, expiries, trace };
}

function isContextEmpty({ vector, dots }: CausalContext): boolean {
  return vector.length === 0 && dots.length === 0;
}
