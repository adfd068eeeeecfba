/**
 * Lets two nodes prove to each other that they know the peer secret, without sending it. The
 * connecting node signs its handshake headers, a nonce and the time with HMAC-SHA256. The accepting
 * node signs the nonce in its response. To prevent replay, a proof is valid only once, for 10 s,
 * and for one destination node.
 *
 * To tolerate clock skew, a refusal includes the verifier's time. The peer retries with that time.
 */
import { createHash, createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import { secretLines } from "../../settings/settings-text.ts";
import type { Headers } from "../../transport/sockets.ts";

export const nonceHeader = "everwrite-nonce";
export const proofHeader = "everwrite-proof";
export const timeHeader = "everwrite-time";

/** Maximum difference between the timestamp in a peer's signed handshake and the local clock. */
export const proofSkewMsMax = 10_000;
/** Maximum nonces stored to detect replays. Only holders of the peer secret can add a nonce. */
const noncesMax = 1 << 16;

/** A node signs with the first secret but accepts any of them, so rotation needs no downtime. */
export type PeerSecrets = readonly [Buffer, ...Buffer[]];

const secretBytesMin = 16;

/** Parses a peer secret file. Returns undefined if it has no secrets or any is under 16 bytes. */
export function parseSecrets(text: string): PeerSecrets | undefined {
  const lines = secretLines(text).map((line) => Buffer.from(line));
  return lines.some(({ length }) => length < secretBytesMin) ? undefined : derivePeerSecrets(lines);
}

/** Derives an HMAC key from each input: a line of the peer secret file or an admin token hash. */
export function derivePeerSecrets(inputs: readonly Buffer[]): PeerSecrets | undefined {
  const [first, ...others] = inputs.map(deriveKey);
  return first === undefined ? undefined : [first, ...others];
}

/** One authentication attempt: the signed request headers and a verifier for the response. */
export interface Proof {
  readonly headers: Headers;
  /** Returns true if the response proves that the peer also knows the secret. */
  verifyResponse(headers: Readonly<Record<string, unknown>>): boolean;
}

/** Proves knowledge of the peer secret by signing a nonce, `time` and the headers in `claims`. */
export function prove(claims: Headers, secrets: PeerSecrets, time: number): Proof {
  const nonce = randomBytes(16).toString("hex");
  const stamp = String(Math.floor(time));
  const [newest] = secrets;
  const proof = computeMac(newest, "hello", signedText(claims, nonce, stamp)).toString("hex");
  return {
    headers: { [nonceHeader]: nonce, [timeHeader]: stamp, [proofHeader]: proof },
    verifyResponse: (headers) => {
      const answer = headers[proofHeader];
      return secrets.some((secret) => macMatches(answer, responseMac(secret, nonce, claims)));
    },
  };
}

export type ProofResult =
  | { readonly kind: "proved"; readonly headers: Headers; readonly secret: Buffer }
  /** `isStale` is true if the signature is valid but the timestamp or nonce was rejected. */
  | { readonly kind: "refused"; readonly reason: string; readonly isStale: boolean };

/** Verifies peer secret proofs. To detect replays, it stores each nonce until the proof expires. */
export class ProofVerifier {
  #startedAt: number;
  /** Expiry time by nonce, oldest first. */
  readonly #usedNonces = new Map<string, number>();

  constructor(now: number) {
    this.#startedAt = now;
  }

  verify(
    requestHeaders: Readonly<Record<string, unknown>>,
    { claims, secrets, now }: { claims: Headers; secrets: PeerSecrets; now: number },
  ): ProofResult {
    const { [nonceHeader]: nonce, [proofHeader]: proof, [timeHeader]: time } = requestHeaders;
    if (typeof nonce !== "string" || typeof time !== "string" || proof === undefined) {
      return invalidProofResult("peers must prove that they know the cluster's peer secret");
    }
    if (!/^[0-9a-f]{32}$/.test(nonce) || !/^\d{1,15}$/.test(time)) {
      return invalidProofResult("the peer secret proof is malformed");
    }
    const text = signedText(claims, nonce, time);
    const secret = secrets.find((one) => macMatches(proof, computeMac(one, "hello", text)));
    if (secret === undefined)
      return invalidProofResult("the peer secret does not match; use the same secret on all nodes");
    const age = now - Number(time);
    // If the clock was ahead at startup, every proof would predate the start after its correction.
    this.#startedAt = Math.min(this.#startedAt, now);
    // Used nonces are forgotten on restart, so reject proofs made before this process started.
    if (Math.abs(age) > proofSkewMsMax || Number(time) < this.#startedAt - 1) {
      return staleProofResult(
        Math.abs(age) > proofSkewMsMax
          ? `the connecting node's clock is ${Math.round(Math.abs(age))} ms off, over the limit ` +
              `of ${proofSkewMsMax} ms; synchronize the nodes' clocks`
          : "the handshake was signed before the receiving node started; connect again",
      );
    }
    this.#expireNonces(now);
    if (this.#usedNonces.has(nonce))
      return staleProofResult("the peer secret proof was already used");
    if (this.#usedNonces.size >= noncesMax)
      return staleProofResult("too many recent peer handshakes; retry later");
    this.#usedNonces.set(nonce, now + 2 * proofSkewMsMax);
    const headers = { [proofHeader]: responseMac(secret, nonce, claims).toString("hex") };
    return { kind: "proved", headers, secret };
  }

  #expireNonces(now: number): void {
    // After the clock is set back, expired nonces can follow one that has not expired.
    const isFull = this.#usedNonces.size >= noncesMax;
    for (const [nonce, expiresAt] of this.#usedNonces) {
      if (expiresAt <= now) this.#usedNonces.delete(nonce);
      else if (!isFull) return;
    }
  }
}

function responseMac(secret: Buffer, nonce: string, claims: Headers): Buffer {
  return computeMac(secret, "answer", signedText(claims, nonce, ""));
}

function signedText(claims: Headers, nonce: string, time: string): string {
  const lines = Object.entries(claims).map(([name, value]) => `${name}: ${value}`);
  return [...lines.sort(), nonce, time].join("\n");
}

function deriveKey(line: Buffer): Buffer {
  return createHash("sha256").update("everwrite peer secret 1\0").update(line).digest();
}

function computeMac(secret: Buffer, direction: "hello" | "answer", text: string): Buffer {
  return createHmac("sha256", secret).update(`${direction}\n${text}`).digest();
}

function macMatches(given: unknown, expected: Buffer): boolean {
  if (typeof given !== "string" || !/^[0-9a-f]{64}$/.test(given)) return false;
  return timingSafeEqual(Buffer.from(given, "hex"), expected);
}

function invalidProofResult(reason: string): ProofResult {
  return { kind: "refused", reason, isStale: false };
}

function staleProofResult(reason: string): ProofResult {
  return { kind: "refused", reason, isStale: true };
}
