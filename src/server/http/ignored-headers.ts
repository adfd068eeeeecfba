/** Refuses a write with a header that the caller expects to have an effect, but that its route would ignore. */
import type { IncomingHttpHeaders } from "node:http";
import { invalidArgument } from "../../errors.ts";
import { quote } from "./responses.ts";

/** Only the routes of one key read these. */
const keyHeaders = ["everwrite-key", "everwrite-context", "everwrite-if-digest"];

export function rejectIgnoredHeaders(headers: IncomingHttpHeaders, isKeyRoute: boolean): void {
  for (const name in headers) {
    if (name === "if-unmodified-since")
      throw invalidArgument(
        "If-Unmodified-Since is not supported; use If-Match with the key's ETag",
      );
    if (!name.startsWith("everwrite-") || (isKeyRoute && keyHeaders.includes(name))) continue;
    const remedy = "pass a TTL or a bucket as a query parameter, and see /v1/openapi.json";
    throw invalidArgument(`this route does not take the header ${quote(name)}; ${remedy}`);
  }
}
