/** Opens a node's main TCP port, with its HTTP routes. */

import type { Address } from "../transport/address.ts";
import type { Authenticator } from "./auth/authenticator.ts";
import type { Settings } from "./config/config.ts";
import { apiRoutes } from "./http/api-routes.ts";
import { consoleRoutes } from "./http/console-routes.ts";
import { monitoringRoutes } from "./http/monitoring-routes.ts";
import { openApiRoute } from "./http/openapi.ts";
import { Router } from "./http/router.ts";
import { listen, type MainListener } from "./listener/listener.ts";
import type { Listeners } from "./listener/listeners.ts";
import type { NodeMonitor } from "./metrics/node-monitor.ts";
import type { RequestService } from "./requests/request-service.ts";

interface MainPortDeps {
  readonly settings: Settings;
  readonly auth: Authenticator;
  readonly requests: RequestService;
  readonly monitor: NodeMonitor;
  readonly listeners: Listeners;
  readonly advertisedName: string;
}

export async function listenOnMainPort(
  address: Address,
  { settings, auth, requests, monitor, listeners, advertisedName }: MainPortDeps,
): Promise<MainListener> {
  const stats = monitor.addProtocol("http", (): number => listener.httpConnectionCount());
  const { insecure } = settings;
  const router = new Router({ auth, requests, stats, insecure, advertisedName });
  router.add([...apiRoutes(), openApiRoute(router.routes)]);
  router.add([...consoleRoutes(), ...monitoringRoutes(monitor)]);
  const listener = await listeners.start(address, (options) =>
    listen({
      ...options,
      idleTimeoutMs: settings.httpIdleTimeoutMs,
      onRequest: (request, response, connection) =>
        void router.serve(request, response, connection),
    }),
  );
  return listener;
}
