/** Translates TLS connection errors into actionable messages. Other errors keep their text. */

import { messageOf } from "../errors.ts";

export interface DialFailure {
  readonly message: string;
  readonly code: "TLS_FAILED" | undefined;
}

/** Messages for server certificate errors, by Node.js error code. */
const certificateErrors: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: "the server certificate has expired; issue a new one for the node",
  CERT_NOT_YET_VALID: "the server certificate is not valid yet; check the clocks of both machines",
  INVALID_PURPOSE: "the server certificate does not allow server authentication",
  CERT_REVOKED: "the server certificate was revoked",
};

const untrustedCaPattern =
  /^(UNABLE_TO_|SELF_SIGNED_|DEPTH_ZERO_|CERT_UNTRUSTED|CERT_SIGNATURE_|INVALID_CA)/;

/** TLS alerts and non-TLS responses, matched by OpenSSL's error text. */
const handshakeErrors: readonly (readonly [RegExp, string])[] = [
  [
    /wrong version number|packet length too long|http request/,
    "the server does not use TLS; connect without it",
  ],
  [/alert protocol version|unsupported protocol/, "the server does not support TLS 1.3"],
  [
    /alert (certificate|bad certificate|unknown ca|unsupported certificate|access denied)/,
    "the server rejected the client certificate, or requires one",
  ],
];

/** Matches corruption in transit, which is transient and therefore not reported as TLS_FAILED. */
const corruptionPattern = /bad record mac/;

export function classifyDialError(error: NodeJS.ErrnoException, isTls: boolean): DialFailure {
  const code = error.code ?? "";
  if (!isTls) {
    const isUnanswered = code === "ECONNRESET" && /hang up/.test(error.message);
    const message = "the server closed the connection; if it requires TLS, set the TLS option";
    return { message: isUnanswered ? message : messageOf(error), code: undefined };
  }
  if (corruptionPattern.test(error.message)) {
    return { message: "TLS: data was corrupted in transit", code: undefined };
  }
  const reason =
    describeCertificateError(error) ??
    handshakeErrors.find(([pattern]) => pattern.test(error.message))?.[1];
  if (reason !== undefined) return { message: `TLS: ${reason}`, code: "TLS_FAILED" };
  const isTlsError = code === "EPROTO" || /^ERR_(SSL|TLS)_/.test(code);
  if (!isTlsError) return { message: messageOf(error), code: undefined };
  // Otherwise report OpenSSL's reason text, without the source location and memory addresses.
  const [, detail = error.message] = /:([a-z][^:]*):[^:]*\.c:/.exec(error.message) ?? [];
  return { message: `TLS: ${detail.trim()}`, code: "TLS_FAILED" };
}

function describeCertificateError(error: NodeJS.ErrnoException): string | undefined {
  const code = error.code ?? "";
  if (untrustedCaPattern.test(code)) {
    return "the server certificate is not signed by a trusted CA; set the CA option to the cluster's CA";
  }
  if (code === "ERR_TLS_CERT_ALTNAME_INVALID") {
    const { cert } = error as { cert?: { subjectaltname?: unknown } };
    const names = typeof cert?.subjectaltname === "string" ? ` (${cert.subjectaltname})` : "";
    return `the server certificate is for other hosts${names}; use one of them or reissue it`;
  }
  return certificateErrors[code];
}
