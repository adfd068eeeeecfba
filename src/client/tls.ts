/** Validates the client's TLS options before any connection is opened. */

import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { describeType } from "../../native-free-engine/base/text.ts";
import { ClusterError, messageOf } from "../errors.ts";
import type { DialTls } from "../transport/sockets.ts";
import type { BytesInput, ConnectOptions } from "./api.ts";

const certificates = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g;
const known = ["ca", "cert", "key", "servername"];

/** Returns undefined if TLS is disabled. */
export function tlsFrom(given: ConnectOptions["tls"]): DialTls | undefined {
  if (given === undefined) return undefined;
  if (given === true) return {};
  if (typeof given !== "object" || given === null) {
    throw new TypeError(
      `tls must be true or { ca, cert, key, servername }, got ${describeType(given)}`,
    );
  }
  const unknown = Object.keys(given).find((name) => !known.includes(name));
  if (unknown !== undefined) throw invalid(`unknown tls option ${JSON.stringify(unknown)}`);
  const { servername } = given;
  if (servername !== undefined && !/^[\w.:-]{1,253}$/.test(servername)) {
    throw invalid(`tls.servername must be a host name, got ${JSON.stringify(servername)}`);
  }
  const ca = pemOf("ca", given.ca, "CERTIFICATE");
  const cert = pemOf("cert", given.cert, "CERTIFICATE");
  const key = pemOf("key", given.key, "KEY");
  if ((cert === undefined) !== (key === undefined)) {
    throw invalid(`tls.${cert === undefined ? "cert" : "key"} is missing; set both cert and key`);
  }
  try {
    // OpenSSL silently skips malformed CA certificates, and would then trust no node.
    for (const [block] of (ca ?? "").matchAll(certificates)) new X509Certificate(block);
    createSecureContext({ ca, cert, key });
  } catch (cause) {
    const said = messageOf(cause);
    throw invalid(`invalid TLS certificate or key: ${said}`, cause);
  }
  return { ca, cert, key, servername };
}

/** Requires a PEM block, because OpenSSL treats input without one as if the option were unset. */
function pemOf(name: string, given: BytesInput | undefined, label: string): string | undefined {
  if (given === undefined) return undefined;
  if (typeof given !== "string" && !(given instanceof Uint8Array)) {
    throw new TypeError(`tls.${name} must be a string or a Uint8Array, got ${describeType(given)}`);
  }
  const text = typeof given === "string" ? given : Buffer.from(given).toString("latin1");
  if (new RegExp(`-----BEGIN [A-Z ]*${label}-----`).test(text)) return text;
  throw invalid(`tls.${name} contains no PEM ${label === "KEY" ? "private key" : "certificate"}`);
}

function invalid(message: string, cause?: unknown): ClusterError {
  return new ClusterError("INVALID_ARGUMENT", message, cause === undefined ? {} : { cause });
}
