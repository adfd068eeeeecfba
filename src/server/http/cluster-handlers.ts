/** Handles the routes that describe the cluster. Each returns what kvctl prints with `--json`. */
import { jsonResponse } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";

export async function getStatus({ operations }: AuthenticatedRequest): Promise<HttpResponse> {
  return jsonResponse(await operations.status());
}

export async function getRing({ operations }: AuthenticatedRequest): Promise<HttpResponse> {
  const ring = await operations.admin("ring");
  const { nodes } = await operations.admin("sizes");
  return jsonResponse({ ...ring, sizes: nodes });
}

export async function listBuckets({ operations }: AuthenticatedRequest): Promise<HttpResponse> {
  return jsonResponse(await operations.admin("bucket-list", { withData: true }));
}
