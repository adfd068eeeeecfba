/** The entries of the HTTP route table, and the requests and responses of their handlers. */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { ClusterError } from "../../errors.ts";
import type { Principal } from "../auth/authorization.ts";
import type { RequestOp } from "../metrics/request-metrics.ts";
import type { Operations } from "../requests/operations.ts";
import type { SharedWatches } from "../requests/watch-target.ts";
import type { FollowerReads } from "./follower-reads.ts";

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

export interface StreamListener {
  /** Called when `take` may have a new event or error. */
  onReadable(): void;
}

/** A watch, or the follower of a log. */
export interface EventSource {
  /** The event ID that resumes after the events that `take` has returned. */
  readonly cursor: string | undefined;
  /** The size of the events that only this source holds, and that `take` has not returned. */
  readonly bufferedBytes: number;
  listen(listener: StreamListener): void;
  /**
   * Returns the `event` and `data` lines of the next event, or undefined if there is none yet. Throws if the
   * source has failed. `now` is a monotonic time.
   */
  take(now: number): string | undefined;
  leave(): void;
  /** Called periodically. */
  isAuthorized(): boolean;
}

interface EventStreamOpener {
  readonly watches: SharedWatches;
  readonly logReads: FollowerReads;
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
