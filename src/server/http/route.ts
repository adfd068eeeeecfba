/** The entries of the HTTP route table, and the requests and responses of their handlers. */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { ClusterError } from "../../errors.ts";
import type { Principal } from "../auth/authorization.ts";
import type { RequestOp } from "../metrics/request-metrics.ts";
import type { Operations } from "../requests/operations.ts";
import type { SharedEvent, SharedWatches, Subscriber } from "../requests/watch-target.ts";

export interface HttpRequest {
  readonly message: IncomingMessage;
  /** The part of the raw path that the route's placeholder matched. Not percent-decoded. */
  readonly rest: string;
  /** The raw query string, without the question mark. */
  readonly query: string;
}

export interface AuthenticatedRequest extends HttpRequest {
  readonly principal: Principal;
  readonly operations: Operations;
  /** Authenticates the same credential again. Undefined once it is revoked or has expired. */
  currentPrincipal(): Principal | undefined;
  readonly streams: EventStreamOpener;
  /** Reads the whole body. Rejects if it is truncated, or over `bytesMax` (default: a value's limit). */
  readBody(bytesMax?: number): Promise<Uint8Array>;
  /** Call at most once, for a response with several values. */
  responseShare(): ResponseShare;
}

/** Counts the values of one response towards the node's limit (large-responses.ts). */
export interface ResponseShare {
  /** Throws OVERLOADED instead if the node is at its limit. */
  reserve(bytes: number): void;
  /** For the results of a write, which cannot be refused any more. */
  add(bytes: number): void;
}

export interface HttpResponse {
  readonly status: number;
  /** The router adds Content-Length. */
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array;
  /** Sends the body instead, after the request has stopped counting as in flight. */
  readonly stream?: { send(response: ServerResponse): void; cancel(): void };
  /** The error code, if the response is an error. */
  readonly code?: string;
}

export interface EventSource {
  readonly subscriber: Subscriber;
  /** Returns the `event` and `data` lines. `now` is a monotonic time. */
  encode(event: SharedEvent, now: number): string;
  /** Called periodically. */
  isAuthorized(): boolean;
}

interface EventStreamOpener {
  readonly watches: SharedWatches;
  open(source: EventSource): Promise<HttpResponse>;
}

interface RouteBase {
  /** A GET route also serves HEAD. */
  readonly method: "GET" | "PUT" | "POST" | "PATCH" | "DELETE";
  /** An exact path, or a prefix and a placeholder for the rest, as in `/v1/kv/{key}`. */
  readonly path: string;
  /** The operation under which the request metrics count this route. Default: not counted. */
  readonly op?: RequestOp;
  /**
   * Builds the response for an error, including one from the checks before `handle`. Returns
   * undefined to send the standard error response.
   */
  readonly onError?:
    | ((error: ClusterError, message: IncomingMessage) => HttpResponse | undefined)
    | undefined;
  /** Builds the route's OpenAPI operation object. Default: omitted from the document. */
  readonly describe?: () => object;
}

/** A route that skips authentication and the Origin and Host checks. */
interface PublicRoute extends RouteBase {
  readonly isPublic: true;
  handle(request: HttpRequest): HttpResponse | Promise<HttpResponse>;
}

interface ProtectedRoute extends RouteBase {
  readonly isPublic?: false;
  handle(request: AuthenticatedRequest): HttpResponse | Promise<HttpResponse>;
}

/** A handler reports an error by throwing a ClusterError. */
export type Route = PublicRoute | ProtectedRoute;
