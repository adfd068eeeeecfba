/**
 * Authenticates the holder of a data directory and its other openers. A named pipe has no permissions,
 * and its name is free after a kill, so both sides prove that they have read the directory's secret.
 */
import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import type { Headers } from "./sockets.ts";

const nonceHeader = "everwrite-nonce";
const proofHeader = "everwrite-holder-proof";

/** Returns an opener's handshake headers, and a check of the holder's response. */
export function proveToHolder(secret: string) {
  const nonce = randomBytes(16).toString("hex");
  return {
    headers: { [nonceHeader]: nonce, [proofHeader]: proofOf(secret, "opener", nonce) },
    verifyResponse: (headers: Readonly<Record<string, unknown>>): boolean =>
      isSameProof(headers[proofHeader], proofOf(secret, "holder", nonce)),
  };
}

/** Returns the holder's response headers, or undefined if the opener lacks the secret. */
export function verifyOpener(
  secret: string,
  headers: Readonly<Record<string, unknown>>,
): Headers | undefined {
  const nonce = String(headers[nonceHeader]);
  if (!isSameProof(headers[proofHeader], proofOf(secret, "opener", nonce))) return undefined;
  return { [proofHeader]: proofOf(secret, "holder", nonce) };
}

function proofOf(secret: string, side: "opener" | "holder", nonce: string): string {
  return createHmac("sha256", secret).update(`${side} ${nonce}`).digest("hex");
}

function isSameProof(received: unknown, expected: string): boolean {
  const bytes = Buffer.from(String(received));
  return bytes.length === expected.length && timingSafeEqual(bytes, Buffer.from(expected));
}
