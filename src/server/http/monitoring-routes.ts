/** The HTTP routes of the health probes and of `/metrics`. */

import { liveness, type ProbeResult } from "../metrics/health.ts";
import type { NodeMonitor } from "../metrics/node-monitor.ts";
import { metricsContentType } from "../metrics/registry.ts";
import { commonErrors } from "./openapi.ts";
import { contentHeaders, textResponse } from "./responses.ts";
import type { AuthenticatedRequest, Route } from "./route.ts";

export function monitoringRoutes(monitor: NodeMonitor): Route[] {
  const probe = (path: string, summary: string, check: () => ProbeResult): Route => ({
    method: "GET",
    path,
    isPublic: true,
    describe: () => ({
      operationId: path.slice(1),
      summary,
      responses: {
        200: describeText("The line `ok`, then any warnings."),
        503: describeText("The reason."),
      },
    }),
    handle: () => {
      const { isOk, text } = check();
      return textResponse(isOk ? 200 : 503, `${text}\n`);
    },
  });
  const checkLiveness = (): ProbeResult => liveness(monitor.phase);
  return [
    probe("/livez", "Fails if the node needs a restart", checkLiveness),
    probe("/readyz", "Fails if the node cannot serve requests", () => monitor.readiness),
    // Aliases for the default paths of common health checks.
    probe("/health", "Alias of /livez", checkLiveness),
    probe("/healthz", "Alias of /livez", checkLiveness),
    {
      method: "GET",
      path: "/metrics",
      describe: () => ({
        operationId: "metrics",
        summary: "Read this node's metrics",
        responses: { ...commonErrors, 200: describeText("Prometheus text format 0.0.4.") },
      }),
      handle: async ({ principal }: AuthenticatedRequest) => ({
        status: 200,
        headers: contentHeaders(metricsContentType),
        body: await monitor.scrape({ withKeyCounts: principal.scopes === undefined }),
      }),
    },
  ];
}

function describeText(description: string): object {
  return { description, content: { "text/plain": { schema: { type: "string" } } } };
}
