/** Parses `HOST:PORT` endpoints from an array or a comma-separated string. */
import { invalidArgument } from "../errors.ts";
import { hasPortAsHost } from "../transport/address.ts";

export const portDefault = 7400;

export function parseEndpoints(input: string | readonly string[]): readonly string[] {
  if (typeof input !== "string" && !isStringArray(input)) {
    throw new TypeError("endpoints must be a HOST:PORT string or an array of such strings");
  }
  const parts = (typeof input === "string" ? input.split(",") : input).map((part) => part.trim());
  const addresses = parts.filter((part) => part !== "").map(parseEndpoint);
  if (addresses.length > 0) return [...new Set(addresses)];
  throw invalidArgument("no endpoint given; pass at least one HOST:PORT");
}

/** Accepts `HOST`, `HOST:PORT` or `[IPv6]:PORT`, and adds the default port if it is missing. */
export function parseEndpoint(text: string): string {
  if (hasPortAsHost(text)) {
    throw invalidArgument(
      `endpoint ${JSON.stringify(text)} has no host; write HOST:PORT, such as 127.0.0.1:7400`,
    );
  }
  const match = /^(\[[0-9a-fA-F:.]+\]|[^:[\]\s/@?#\\]+)(?::(\d{1,5}))?$/.exec(text);
  const port = match?.[2] === undefined ? portDefault : Number(match[2]);
  if (match === null || port < 1 || port > 65_535 || !URL.canParse(`ws://${match[1]}:${port}/`)) {
    throw invalidArgument(
      `endpoint must be HOST:PORT with a port from 1 to 65535, got ${JSON.stringify(text)}`,
    );
  }
  return `${match[1]}:${port}`;
}

function isStringArray(input: unknown): input is readonly string[] {
  return Array.isArray(input) && input.every((part) => typeof part === "string");
}
