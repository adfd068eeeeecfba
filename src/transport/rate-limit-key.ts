/** Groups remote IP addresses for per-address limits. */
import type Ipaddr from "ipaddr.js";
import { lazyPackage, requirePackage } from "../../native-free-engine/base/lazy-package.ts";

/** A port calls this before it listens, because a connection may take the last file descriptor. */
export const loadAddressParser = lazyPackage<typeof Ipaddr>(() => requirePackage("ipaddr.js"));

/**
 * IPv6 addresses are grouped by /64 prefix, because one host usually controls a whole /64. An
 * IPv4-mapped address counts as its IPv4 address.
 */
export function rateLimitKey(address: string): string {
  const ipaddr = loadAddressParser();
  // Remove the zone first: ipaddr.js rejects interface names such as br-0.
  const [host = ""] = address.split("%");
  if (!ipaddr.IPv6.isValid(host)) return address;
  const parsed = ipaddr.IPv6.parse(host);
  if (parsed.isIPv4MappedAddress()) return parsed.toIPv4Address().toString();
  return parsed.toNormalizedString().split(":", 4).join(":");
}
