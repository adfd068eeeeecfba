/** Parses, formats and classifies HOST:PORT addresses. IPv6 hosts are written in brackets. */

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** The longest DNS name plus a port. */
const addressLengthMax = 260;

/**
 * Parses HOST:PORT with a port from 0 to 65535, or returns undefined. The address must also be
 * valid in a URL, because `dial` would otherwise throw synchronously.
 */
export function parseAddress(text: string): Address | undefined {
  const match = /^(?:\[([0-9A-Fa-f:.%]+)\]|([^\s:/[\]@?#]+)):(\d{1,5})$/.exec(text);
  const host = match?.[1] ?? match?.[2];
  const port = Number(match?.[3]);
  const isInvalid = host === undefined || port > 65_535 || text.length > addressLengthMax;
  return isInvalid || !URL.canParse(`ws://${text}/`) || hasPortAsHost(text)
    ? undefined
    : { host, port };
}

/**
 * Detects a port number given in place of a host, as in `7400` or `7400:7400`. URL parsers read
 * 7400 as the IPv4 address 0.0.28.232. No real host is in 0.0.0.0/8, so that range is a mistake.
 */
export function hasPortAsHost(address: string): boolean {
  if (/^\d+$/.test(address)) return true;
  if (!URL.canParse(`ws://${address}/`)) return false;
  const { hostname } = new URL(`ws://${address}/`);
  return /^0(\.\d+){3}$/.test(hostname) && !isWildcard(hostname);
}

export function formatAddress({ host, port }: Address): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || /^127(\.\d{1,3}){3}$/.test(host);
}

/** Whether `host` binds all interfaces. Such a host cannot be advertised to peers. */
export function isWildcard(host: string): boolean {
  return host === "0.0.0.0" || host === "::";
}
