/** The route table of the `/v1` API. It drives both request handling and the OpenAPI document. */
import { listKeys, readKey, writeKey } from "./key-handlers.ts";
import { describeOperation, type Operation, responses } from "./openapi.ts";
import { parseQuery, type Query } from "./parameters.ts";
import { jsonResponse } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse, Route } from "./route.ts";

interface ApiRoute extends Operation {
  readonly op: NonNullable<Route["op"]>;
  handle(request: AuthenticatedRequest, query: Query): Promise<HttpResponse>;
}

/** The `admin` routes return what kvctl prints with `--json`. */
const table: readonly ApiRoute[] = [
  {
    method: "GET",
    path: "/v1/kv/{key}",
    op: "get",
    operationId: "getKey",
    summary: "Read a key",
    parameters: ["r", "strict", "bucket", "timeoutMs"],
    responses: responses.read,
    handle: readKey,
  },
  {
    method: "PUT",
    path: "/v1/kv/{key}",
    op: "put",
    operationId: "putKey",
    summary: "Write a key",
    parameters: ["r", "w", "strict", "ttlMs", "blind", "bucket", "timeoutMs"],
    responses: responses.write,
    handle: writeKey,
  },
  {
    method: "DELETE",
    path: "/v1/kv/{key}",
    op: "delete",
    operationId: "deleteKey",
    summary: "Delete a key, if it exists",
    parameters: ["r", "w", "strict", "bucket", "timeoutMs"],
    responses: responses.write,
    handle: writeKey,
  },
  {
    method: "GET",
    path: "/v1/kv",
    op: "scan",
    operationId: "listKeys",
    summary: "List keys in ring order",
    parameters: ["prefix", "limit", "cursor", "bucket", "timeoutMs"],
    responses: responses.list,
    handle: listKeys,
  },
  {
    method: "GET",
    path: "/v1/status",
    op: "admin",
    operationId: "getStatus",
    summary: "Show node states and replication health",
    parameters: [],
    responses: responses.status,
    handle: async ({ operations }) => jsonResponse(await operations.status()),
  },
  {
    method: "GET",
    path: "/v1/ring",
    op: "admin",
    operationId: "getRing",
    summary: "Show partition ownership",
    parameters: [],
    responses: responses.ring,
    handle: async ({ operations }) => {
      const ring = await operations.admin("ring");
      return jsonResponse({ ...ring, sizes: (await operations.admin("sizes")).nodes });
    },
  },
  {
    method: "GET",
    path: "/v1/buckets",
    op: "admin",
    operationId: "listBuckets",
    summary: "List the buckets that were created or hold data",
    parameters: [],
    responses: responses.buckets,
    handle: async ({ operations }) =>
      jsonResponse(await operations.admin("bucket-list", { withData: true, withUsage: true })),
  },
  {
    method: "GET",
    path: "/v1/activity",
    op: "admin",
    operationId: "getActivity",
    summary: "Show each node's recent requests and events",
    parameters: ["lastMs"],
    responses: responses.activity,
    handle: async ({ operations }, { lastMs }) =>
      jsonResponse(await operations.admin("activity", { lastMs })),
  },
];

export function apiRoutes(): Route[] {
  return table.map((route) => ({
    method: route.method,
    path: route.path,
    op: route.op,
    describe: () => describeOperation(route),
    handle: (request: AuthenticatedRequest) =>
      route.handle(request, parseQuery(request.query, route.parameters)),
  }));
}
