/**
 * Authenticates peers and clients from the upgrade headers and the TLS certificate, before any
 * frame is read.
 *
 * A peer secret or a CA enables peer authentication. A token file or a CA enables client
 * authentication. With only a token file, peers must prove that they know an admin token's hash,
 * because a peer can read all data. With none of these files, every connection is accepted;
 * config/bind-policy.ts then restricts the node to loopback by default.
 */
import type { ClusterCode } from "../../errors.ts";
import { networkOf } from "../../transport/address.ts";
import type { Refusal } from "../../transport/refusal.ts";
import type { DialTls, Headers } from "../../transport/sockets.ts";
import { type Log, seldom } from "../logging/log.ts";
import type { Principal } from "./authorization.ts";
import { type Holder, holderOf, type Shown } from "./certificates.ts";
import {
  type NodeTls,
  type Part,
  ProtectionFiles,
  type ProtectionPaths,
} from "./credential-files.ts";
import { type Proof, ProofJudge, prove } from "./peer-proof.ts";
import type { TokenEntry } from "./tokens.ts";

export interface Knock {
  readonly headers: Readonly<Record<string, unknown>>;
  readonly remote: string;
  readonly shown: Shown | undefined;
}

/** An authenticated client and its credential, which is kept for revalidation. */
export interface Pass {
  readonly principal: Principal;
  readonly entry?: TokenEntry | undefined;
  readonly holder?: Holder | undefined;
}

export type ClientVerdict =
  | ({ readonly kind: "pass" } & Pass)
  | ({ readonly kind: "refused" } & Refusal);

/** The secret or CA certificate that authenticated a peer. Undefined if none is required. */
export type Grounds = Buffer | string | undefined;

/** `name` is the node name in the peer's certificate, if the peer presented one. */
export type PeerVerdict =
  | {
      readonly kind: "proved";
      readonly headers: Headers;
      readonly grounds: Grounds;
      readonly name?: string | undefined;
    }
  | ({ readonly kind: "refused" } & Refusal);

/** Supplies this node's credentials for outbound connections. */
export interface Dialler {
  /** Undefined for plaintext connections. */
  tls(): DialTls | undefined;
  /** `clockOffsetMs` is the peer's clock minus the local clock, learned from a refusal. */
  prove(claims: Headers, ahead: number): Proof;
}

export interface GateParts {
  readonly log: Log;
  now(): number;
}

const anyone: Principal = { name: "anyone", role: "admin", scopes: undefined };
const unproved: Proof = { headers: {}, isAnswered: () => true };

export const openDialler: Dialler = { tls: () => undefined, prove: () => unproved };

export class Gate implements Dialler {
  readonly #parts: GateParts;
  readonly #files: ProtectionFiles;
  readonly #failures = new Failures();
  readonly #proofs: ProofJudge;
  readonly #listeners: ((changed: ReadonlySet<Part>) => void)[] = [];
  readonly #sayRefused: (said: object) => void;

  /** Throws if a credential file is unreadable, invalid or has insecure permissions. */
  constructor(paths: ProtectionPaths, parts: GateParts) {
    this.#parts = parts;
    this.#proofs = new ProofJudge(parts.now());
    this.#sayRefused = seldom((said, suppressed) =>
      parts.log.audit("auth.refused", { ...said, suppressed }),
    );
    this.#files = new ProtectionFiles(paths, {
      log: parts.log,
      onLook: (changed) => {
        for (const listener of this.#listeners) listener(changed);
      },
    });
  }

  get nodeTls(): NodeTls | undefined {
    return this.#files.current.tls;
  }

  /** Calls `listener` after every file check, even without changes, since credentials expire. */
  onLook(listener: (changed: ReadonlySet<Part>) => void): void {
    this.#listeners.push(listener);
  }

  reload(): void {
    this.#files.look();
  }

  close(): void {
    this.#files.close();
  }

  tls(): DialTls | undefined {
    const { tls, secrets } = this.#files.current;
    if (tls === undefined) return undefined;
    const { ca, cert, key } = tls;
    // With a peer secret, the certificate may be valid for server use only, so do not send it.
    return secrets === undefined && ca !== undefined ? { ca, cert, key } : { ca };
  }

  prove(claims: Headers, ahead: number): Proof {
    const { secrets } = this.#files.current;
    if (secrets === undefined) return unproved;
    return prove(claims, secrets, this.#parts.now() + ahead);
  }

  judgePeer(knock: Knock, claims: Headers): PeerVerdict {
    const { tls, secrets, tokens } = this.#files.current;
    const { shown } = knock;
    const isByCertificate = tls?.ca !== undefined;
    const holder = shown && isByCertificate ? holderOf(shown.certificate) : undefined;
    const name = holder?.name;
    if (shown !== undefined && isByCertificate) {
      const why = shown.problem ?? whyNoNode(holder);
      if (why !== undefined) return this.#refused(knock, "PEER_AUTH_FAILED", `certificate: ${why}`);
    }
    if (secrets !== undefined) {
      const now = this.#parts.now();
      const verdict = this.#proofs.judge(knock.headers, { claims, secrets, now });
      if (verdict.kind === "proved") return { ...verdict, grounds: verdict.secret, name };
      const refusal = this.#refused(knock, "PEER_AUTH_FAILED", verdict.why);
      // The peer knows the secret, so send the local time without backoff and let it retry.
      return verdict.isStale ? { ...refusal, delayMs: 0 } : refusal;
    }
    if (isByCertificate && shown === undefined) {
      const message = "peers must present a node certificate signed by the cluster's CA";
      return this.#refused(knock, "PEER_AUTH_FAILED", message);
    }
    if (!isByCertificate && tokens !== undefined) {
      const message =
        "no credential is configured for authenticating peers; " +
        "start all nodes with --peer-secret-file, or with an admin token that never expires";
      return this.#refused(knock, "PEER_AUTH_FAILED", message);
    }
    return { kind: "proved", headers: {}, grounds: tls?.ca, name };
  }

  holds(grounds: Grounds): boolean {
    const { tls, secrets } = this.#files.current;
    if (secrets === undefined) return grounds === tls?.ca;
    return Buffer.isBuffer(grounds) && secrets.some((secret) => secret.equals(grounds));
  }

  judgeClient(knock: Knock): ClientVerdict {
    const { tls, tokens } = this.#files.current;
    const isByCertificate = tls?.ca !== undefined;
    const holder = isByCertificate && knock.shown ? holderOf(knock.shown.certificate) : undefined;
    if (isByCertificate && knock.shown !== undefined) {
      const why = knock.shown.problem ?? whyNoClient(holder);
      if (why !== undefined) return this.#refused(knock, "AUTH_FAILED", `certificate: ${why}`);
    }
    const token = tokens === undefined ? undefined : tokenIn(knock.headers);
    if (tokens !== undefined && token !== undefined) {
      const entry = tokens.find(token);
      const pass = entry === undefined ? undefined : this.#passOf({ entry });
      if (pass !== undefined) return { kind: "pass", ...pass };
      // Unknown and expired tokens get the same message, to reveal nothing about the token file.
      return this.#refused(knock, "AUTH_FAILED", "the token is not valid");
    }
    if (holder !== undefined) {
      const pass = this.#passOf({ holder });
      if (pass !== undefined) return { kind: "pass", ...pass };
      return this.#refused(knock, "AUTH_FAILED", `the certificate of ${holder.name} has no role`);
    }
    if (tokens === undefined && !isByCertificate) return { kind: "pass", principal: anyone };
    const ways = [
      ...(tokens === undefined ? [] : ["a token"]),
      ...(isByCertificate ? ["a client certificate"] : []),
    ];
    return this.#refused(knock, "AUTH_REQUIRED", `this node requires ${ways.join(" or ")}`);
  }

  /** Returns the client's current permissions, or undefined if they were revoked or expired. */
  judgeAgain({ principal, entry, holder }: Pass): Pass | undefined {
    if (entry === undefined && holder === undefined) return { principal };
    if (holder !== undefined) return this.#passOf({ holder });
    const { tokens } = this.#files.current;
    const successor = entry === undefined ? undefined : tokens?.successorOf(entry);
    return successor === undefined ? undefined : this.#passOf({ entry: successor });
  }

  #passOf({ entry, holder }: Omit<Pass, "principal">): Pass | undefined {
    const now = this.#parts.now();
    if (holder !== undefined) {
      if (holder.kind !== "client" || holder.until <= now) return undefined;
      // The token file overrides the certificate's role, which allows revoking a certificate.
      const ruling = this.#files.current.tokens?.ofCertificate(holder.name);
      const role = ruling?.role ?? holder.role;
      if (role === undefined || (ruling !== undefined && ruling.expires <= now)) return undefined;
      const name = `certificate ${holder.name}`;
      return { holder, principal: { name, role, scopes: ruling?.scopes } };
    }
    if (entry === undefined || entry.expires <= now) return undefined;
    const { name, role, scopes } = entry;
    return { entry, principal: { name: `token ${name}`, role, scopes } };
  }

  #refused(
    { remote }: Knock,
    code: ClusterCode,
    message: string,
  ): { readonly kind: "refused" } & Refusal {
    const delayMs = this.#failures.delayOf(networkOf(remote), performance.now());
    this.#sayRefused({ remote, code, why: message });
    const status = delayMs > 0 ? 429 : code === "AUTH_REQUIRED" ? 401 : 403;
    const clock = code === "PEER_AUTH_FAILED" ? Math.floor(this.#parts.now()) : undefined;
    return { kind: "refused", status, code, message, delayMs, clock };
  }
}

function whyNoNode(holder: Holder | undefined): string | undefined {
  if (holder?.kind === "node") return undefined;
  return holder === undefined
    ? "not an Everwrite node certificate"
    : "client certificates cannot authenticate nodes";
}

function whyNoClient(holder: Holder | undefined): string | undefined {
  if (holder?.kind === "client") return undefined;
  return holder === undefined
    ? "not an Everwrite client certificate"
    : "node certificates cannot authenticate clients";
}

/** Returns undefined without an Authorization header, and "" (invalid) for a malformed one. */
function tokenIn(headers: Readonly<Record<string, unknown>>): string | undefined {
  const { authorization } = headers;
  if (authorization === undefined) return undefined;
  return /^Bearer ([\x21-\x7e]{1,512})$/i.exec(String(authorization))?.[1] ?? "";
}

/** Failures per address and window that are answered without delay. */
const freeMax = 10;
const windowMs = 60_000;
const delayMsMin = 100;
const delayMsMax = 4_000;
/** Number of addresses tracked, with LRU eviction. */
const addressesMax = 4_096;

interface FailureCount {
  failures: number;
  since: number;
}

export class Failures {
  readonly #records = new Map<string, FailureCount>();

  /**
   * Records a failure and returns the delay for the response, in ms. Exponential backoff slows down
   * guessing and retry loops. Valid credentials from the same address are never delayed.
   */
  delayOf(address: string, now: number): number {
    let record = this.#records.get(address);
    this.#records.delete(address);
    if (record === undefined || now - record.since > windowMs) record = { failures: 0, since: now };
    record.failures += 1;
    this.#records.set(address, record);
    const [oldest] = this.#records.keys();
    if (this.#records.size > addressesMax && oldest !== undefined) this.#records.delete(oldest);
    const extra = record.failures - freeMax;
    return extra <= 0 ? 0 : Math.min(delayMsMax, delayMsMin * 2 ** Math.min(extra - 1, 10));
  }
}
