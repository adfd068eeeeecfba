/** Stops other web sites from reaching a node through a visitor's browser. */
import type { IncomingHttpHeaders } from "node:http";
import { isIPv4, isIPv6 } from "node:net";
import { ClusterError } from "../../errors.ts";
import { quote } from "./responses.ts";

/** Throws ORIGIN_REFUSED if a page from another host or port sent the request. */
export function checkOrigin(headers: IncomingHttpHeaders): void {
  const { origin, host = "" } = headers;
  const isForeign = origin !== undefined && !originMatchesHost(origin, host);
  if (!isForeign && headers["sec-fetch-site"] !== "cross-site") return;
  const message = "cross-origin requests are not allowed; call the API from your own server";
  throw new ClusterError("ORIGIN_REFUSED", message);
}

/** Takes the default port from the origin's scheme, because a proxy may have terminated TLS. */
function originMatchesHost(origin: string, host: string): boolean {
  const [, scheme, authority] = /^(https?):\/\/(.+)$/.exec(origin.toLowerCase()) ?? [];
  const defaultPort = scheme === "https" ? /:443$/ : /:80$/;
  return authority?.replace(defaultPort, "") === host.toLowerCase().replace(defaultPort, "");
}

/**
 * Throws HOST_REFUSED unless `host` is an IP address, localhost or `advertisedName`. With DNS
 * rebinding, a site points its own name at the node, and its requests then pass `checkOrigin`.
 */
export function checkHost(host: string | undefined, advertisedName: string): void {
  // HTTP/1.0 clients may omit the header. Browsers never do.
  if (host === undefined) return;
  const name = host.replace(/:\d*$/, "").toLowerCase();
  if (isIPv4(name) || name === "localhost" || name === advertisedName.toLowerCase()) return;
  if (name.startsWith("[") && name.endsWith("]") && isIPv6(name.slice(1, -1))) return;
  throw new ClusterError(
    "HOST_REFUSED",
    `a node without client authentication does not serve the host ${quote(host)}; ` +
      "use its IP address, localhost or its --advertise name, or start it with --token-file",
  );
}
