/** Handles `GET /v1/watch`. */
import { fromLatin1 } from "../../../native-free-engine/base/change-log.ts";
import { invalidArgument } from "../../errors.ts";
import { authorizeSelection } from "../auth/authorization.ts";
import type { Operations } from "../requests/operations.ts";
import { type SharedEvent, type Subscriber, watchTarget } from "../requests/watch-target.ts";
import { describeRead, settle } from "./batch-handlers.ts";
import type { Query } from "./parameters.ts";
import { percentEncode } from "./percent-encoding.ts";
import { hasPreconditions } from "./preconditions.ts";
import type { AuthenticatedRequest, EventSource, HttpResponse, StreamListener } from "./route.ts";
import { stringifyItem } from "./values.ts";

interface EncodedEvent {
  readonly encodedAt: number;
  readonly byEncoding: Record<string, string>;
}

/** The streams that share an event also share its text. */
const encodedEvents = new WeakMap<SharedEvent, EncodedEvent>();
/** The text has the remaining TTL, so a slow stream needs a new one. */
const encodedAgeMsMax = 1_000;

export async function watchKeys(
  request: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { operations, message, streams } = request;
  const { bucket = "", key: keys, prefix, changesOnly = false } = query;
  if (hasPreconditions(message.headers))
    throw invalidArgument("a watch does not take If-Match or If-None-Match; pass cursor to resume");
  if ((keys === undefined) === (prefix === undefined))
    throw invalidArgument("pass either key or prefix; for all keys, pass an empty prefix");
  const lastEventId = message.headers["last-event-id"];
  // An empty ID is that of the events between `reset` and `ready`.
  const cursor = lastEventId === undefined ? query.cursor : lastEventId || undefined;
  const target = watchTarget(operations, bucket, { keys, prefix }, changesOnly);
  const subscriber = streams.watches.subscribe(target, cursor);
  return streams.open(new WatchSource(subscriber, request, query));
}

/** Retains only what an open stream needs of its request. */
class WatchSource implements EventSource {
  readonly bufferedBytes = 0;
  readonly #subscriber: Subscriber;
  readonly #operations: Operations;
  readonly #currentPrincipal: AuthenticatedRequest["currentPrincipal"];
  readonly #query: Query;

  constructor(subscriber: Subscriber, request: AuthenticatedRequest, query: Query) {
    this.#subscriber = subscriber;
    this.#operations = request.operations;
    this.#currentPrincipal = request.currentPrincipal;
    this.#query = query;
  }

  get cursor(): string | undefined {
    return this.#subscriber.cursor;
  }

  listen(listener: StreamListener): void {
    this.#subscriber.listener = listener;
  }

  take(now: number): string | undefined {
    const event = this.#subscriber.take();
    return event && encodeEvent(this.#operations, event, this.#query, now);
  }

  leave(): void {
    this.#subscriber.leave();
  }

  isAuthorized(): boolean {
    const principal = this.#currentPrincipal();
    const { bucket = "", key: keys = [], prefix } = this.#query;
    return principal !== undefined && authorizeSelection(principal, { bucket, prefix, keys });
  }
}

function encodeEvent(
  operations: Operations,
  event: SharedEvent,
  query: Query,
  now: number,
): string {
  let encoded = encodedEvents.get(event);
  if (encoded === undefined || now - encoded.encodedAt > encodedAgeMsMax) {
    encoded = { encodedAt: now, byEncoding: {} };
    encodedEvents.set(event, encoded);
  }
  const encoding = query.as ?? query.valueEncoding ?? "base64";
  encoded.byEncoding[encoding] ??=
    `event: ${event.type}\ndata: ${stringifyItem(describeEvent(operations, event, query))}\n`;
  return encoded.byEncoding[encoding];
}

function describeEvent(operations: Operations, event: SharedEvent, query: Query): object {
  if (event.type !== "put" && event.type !== "delete") return event;
  const { type } = event;
  const keyBytes = fromLatin1(event.key);
  const key = percentEncode(keyBytes);
  if (type === "delete") return { type, key };
  const read = operations.resolveRead(query.bucket ?? "", event.state);
  const expiresAt = Number.isFinite(read.expiresAt) ? read.expiresAt : undefined;
  const result = settle({ status: "fulfilled", value: read }, (one) =>
    describeRead(keyBytes, one, query),
  );
  return { type, key, ...result, expiresAt };
}
