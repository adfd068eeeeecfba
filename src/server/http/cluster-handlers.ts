/** Handles the routes that describe the cluster. Each returns what kvctl prints with `--json`. */
import { statusJson } from "../../client/status-json.ts";
import type { AdminCommandName, AdminReply } from "../../core/admin/command-table.ts";
import { deadlineMsDefault } from "../../core/base/limits.ts";
import { type Backend, execute } from "./backend.ts";
import { jsonResponse } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";

export async function getStatus(
  backend: Backend,
  request: AuthenticatedRequest,
): Promise<HttpResponse> {
  return jsonResponse(statusJson(await runAdmin(backend, request, "status")));
}

export async function getRing(
  backend: Backend,
  request: AuthenticatedRequest,
): Promise<HttpResponse> {
  const ring = await runAdmin(backend, request, "ring");
  const { nodes } = await runAdmin(backend, request, "sizes");
  return jsonResponse({ ...ring, sizes: nodes });
}

export async function listBuckets(
  backend: Backend,
  request: AuthenticatedRequest,
): Promise<HttpResponse> {
  return jsonResponse(await runAdmin(backend, request, "bucket-list", { withData: true }));
}

async function runAdmin<Name extends AdminCommandName>(
  backend: Backend,
  { caller }: AuthenticatedRequest,
  name: Name,
  args: object = {},
): Promise<AdminReply<Name>> {
  const command = {
    kind: "admin",
    name,
    arguments: JSON.stringify(args),
    deadlineMs: deadlineMsDefault,
  } as const;
  return JSON.parse((await execute(backend, caller, command)).result.json);
}
