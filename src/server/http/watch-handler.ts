/** Handles `GET /v1/watch`. */
import { fromLatin1 } from "../../../native-free-engine/base/change-log.ts";
import { Watcher, type WatcherEvent } from "../../../native-free-engine/base/watcher.ts";
import { invalidArgument } from "../../errors.ts";
import { authorizeSelection } from "../auth/authorization.ts";
import { nodeFeed, type WatchedRead } from "../requests/node-feed.ts";
import type { Operations } from "../requests/operations.ts";
import { describeRead, settle } from "./batch-handlers.ts";
import type { Query } from "./parameters.ts";
import { percentEncode } from "./percent-encoding.ts";
import { hasPreconditions } from "./preconditions.ts";
import type { AuthenticatedRequest, HttpResponse, ServerEvent } from "./route.ts";

export async function watchKeys(
  request: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { operations, message, streams, currentPrincipal } = request;
  const { bucket = "", key: keys, prefix, changesOnly = false } = query;
  if (hasPreconditions(message.headers))
    throw invalidArgument("a watch does not take If-Match or If-None-Match; pass cursor to resume");
  if ((keys === undefined) === (prefix === undefined))
    throw invalidArgument("pass either key or prefix; for all keys, pass an empty prefix");
  const lastEventId = message.headers["last-event-id"];
  // An empty ID is that of the events between `reset` and `ready`.
  const cursor = lastEventId === undefined ? query.cursor : lastEventId || undefined;
  // A spread would give each stream's options their own hidden class in V8.
  const { feed, selection } = nodeFeed(operations, bucket, { keys, prefix }, cursor);
  const watcher = new Watcher({
    feed,
    selection,
    changesOnly,
    budget: streams.budget,
    decode: (event) => describeEvent(operations, event, query),
    onStart: () => () => {},
  });
  return streams.open(watcher, () => {
    const principal = currentPrincipal();
    return (
      principal !== undefined && authorizeSelection(principal, { bucket, prefix, keys: keys ?? [] })
    );
  });
}

function describeEvent(
  operations: Operations,
  event: WatcherEvent<WatchedRead>,
  query: Query,
): ServerEvent {
  if (event.type !== "put" && event.type !== "delete") return { type: event.type, data: event };
  const { type } = event;
  const key = percentEncode(fromLatin1(event.key));
  if (type === "delete") return { type, data: { type, key } };
  const read = operations.resolveRead(query.bucket ?? "", event.state);
  const expiresAt = Number.isFinite(read.expiresAt) ? read.expiresAt : undefined;
  const result = settle({ status: "fulfilled", value: read }, (one) => describeRead(one, query));
  return { type, data: { type, key, ...result, expiresAt } };
}
