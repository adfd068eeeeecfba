/** Parses the first argument of `connect`: addresses, URLs and `{ host, port }` objects. */

import { invalidArgument, invalidType } from "../../errors.ts";
import { hasPortAsHost } from "../../transport/address.ts";
import type { ConnectOptions, Endpoint } from "../api.ts";

const portDefault = 7400;

const schemes = new Map([
  ["everwrite", { tls: false, port: portDefault }],
  ["everwrites", { tls: true, port: portDefault }],
  ["ws", { tls: false, port: 80 }],
  ["wss", { tls: true, port: 443 }],
  ["http", { tls: false, port: 80 }],
  ["https", { tls: true, port: 443 }],
]);

type Endpoints = Endpoint | readonly Endpoint[];

interface ParsedEndpoint {
  readonly addresses: readonly string[];
  /** Undefined unless the endpoint is a URL. */
  readonly tls?: boolean;
  readonly token?: string | undefined;
}

/** Whether the text starts with a scheme that `connect` takes. */
export function isClusterUrl(text: string): boolean {
  return schemes.has(/^\s*(\w+):\/\//.exec(text)?.[1]?.toLowerCase() ?? "");
}

/** Returns the distinct `HOST:PORT` addresses of the endpoints. */
export function parseEndpoints(input: Endpoints): readonly string[] {
  const addresses = parseAll(input).flatMap((endpoint) => endpoint.addresses);
  if (addresses.length > 0) return [...new Set(addresses)];
  throw invalidArgument("no endpoint given; pass at least one HOST:PORT");
}

/** Adds the TLS setting and the token of URL endpoints. Explicit options take precedence. */
export function withUrlOptions(input: Endpoints, options: ConnectOptions): ConnectOptions {
  const endpoints = parseAll(input);
  const tlsSettings = new Set(endpoints.flatMap(({ tls }) => tls ?? []));
  const [token, otherToken] = new Set(endpoints.flatMap(({ token }) => token ?? []));
  if (tlsSettings.size > 1)
    throw invalidArgument("endpoints mix TLS and plaintext URLs; use one scheme");
  if (otherToken !== undefined)
    throw invalidArgument("endpoints have different tokens; use one token");
  return {
    ...options,
    ...(options.tls === undefined && tlsSettings.has(true) && { tls: true }),
    ...(options.token === undefined && { token }),
  };
}

function parseAll(input: Endpoints): ParsedEndpoint[] {
  return [input]
    .flat()
    .flatMap((endpoint) => endpointText(endpoint).split(/,(?=\s*\w+:\/\/)/))
    .map((text) => {
      if (text.includes("://")) return parseUrl(text.trim());
      if (!/[@?]/.test(text)) return { addresses: parseAddressList(text, portDefault) };
      throw invalidUrl("has no scheme");
    });
}

function endpointText(endpoint: Endpoint): string {
  if (typeof endpoint === "string") return endpoint;
  if (typeof endpoint?.host !== "string") {
    throw invalidType(
      "endpoints must be a HOST:PORT string, a URL, { host, port } or an array of these",
    );
  }
  if ("href" in endpoint) return endpoint.href;
  const { host, port = portDefault, ...others } = endpoint;
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) {
    throw invalidArgument(
      `an endpoint has only host and port, got ${JSON.stringify(unknown)}; pass options as the second argument`,
    );
  }
  return host.includes(":") && !host.startsWith("[") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** The URL class is not used here, because it rejects a list of hosts. */
function parseUrl(text: string): ParsedEndpoint {
  const [, name = "", userInfo = "", hosts = ""] =
    /^(\w+):\/\/(?:(.*)@)?([^@]*?)\/?$/s.exec(text) ?? [];
  const scheme = schemes.get(name.toLowerCase());
  if (scheme === undefined)
    throw invalidUrl(`needs one of the schemes ${[...schemes.keys()].join(", ")}`);
  if (/[/?#]/.test(hosts + userInfo)) {
    throw invalidUrl("must have no path, query or fragment, and its token must be percent-encoded");
  }
  try {
    // The token is the password if there is one, and otherwise the user name.
    const [user = "", ...password] = userInfo.split(":");
    const token = decodeURIComponent(password.join(":") || user) || undefined;
    return { addresses: parseAddressList(hosts, scheme.port), tls: scheme.tls, token };
  } catch {
    throw invalidUrl("has an invalid host, port or percent-encoding");
  }
}

/** The message never quotes the URL, because any part of a malformed URL may be the token. */
function invalidUrl(problem: string): Error {
  return invalidArgument(`endpoint URL ${problem}; write everwrite://[TOKEN@]HOST:PORT`);
}

function parseAddressList(text: string, fallbackPort: number): string[] {
  const parts = text.split(",").map((part) => part.trim());
  return parts.filter((part) => part !== "").map((part) => parseAddress(part, fallbackPort));
}

/** Accepts `HOST`, `HOST:PORT` or `[IPv6]:PORT`, and adds the default port if it is missing. */
function parseAddress(text: string, fallbackPort: number): string {
  if (hasPortAsHost(text)) {
    throw invalidArgument(
      `endpoint ${JSON.stringify(text)} has no host; write HOST:PORT, such as 127.0.0.1:7400`,
    );
  }
  const match = /^(\[[0-9a-fA-F:.]+\]|[^:[\]\s/@?#\\]+)(?::(\d{1,5}))?$/.exec(text);
  const port = match?.[2] === undefined ? fallbackPort : Number(match[2]);
  if (match === null || port < 1 || port > 65_535 || !URL.canParse(`ws://${match[1]}:${port}/`)) {
    throw invalidArgument(
      `endpoint must be HOST:PORT with a port from 1 to 65535, got ${JSON.stringify(text)}`,
    );
  }
  return `${match[1]}:${port}`;
}
