/**
 * Loads and watches a node's TLS, peer secret and token files. An invalid file is fatal at startup.
 * On a reload the error is logged and the previous credentials stay in effect.
 */

import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { isShortage } from "../../../native-free-engine/errors.ts";
import { ClusterError, messageOf } from "../../errors.ts";
import { decodePem } from "../../settings-text.ts";
import { invalidConfig, type NodeConfig } from "../config/config.ts";
import { markOfFile, readSecretFile, readSettingFile } from "../files.ts";
import type { Log } from "../logging/log.ts";
import { type PeerSecrets, parseSecrets, secretsOf } from "./peer-proof.ts";
import { parseTokens, type TokenBook } from "./tokens.ts";

/** PEM-encoded. */
export interface NodeTls {
  readonly cert: string;
  readonly key: string;
  readonly ca: string | undefined;
}

export interface Protection {
  readonly tls: NodeTls | undefined;
  readonly secrets: PeerSecrets | undefined;
  readonly tokens: TokenBook | undefined;
}

export type ProtectionPaths = Pick<
  NodeConfig,
  "tlsCert" | "tlsKey" | "tlsCa" | "peerSecretFile" | "tokenFile"
>;

/** `authority` is the CA certificate. */
export type Part = "tls" | "authority" | "secrets" | "tokens";

const lookMs = 2_000;
const dayMs = 86_400_000;
const warnDays = 14;

interface Watched {
  readonly paths: readonly string[];
  /** If this throws, the current credentials are unchanged. */
  load(): readonly Part[];
  marks: string;
}

export class ProtectionFiles {
  readonly #log: Log;
  readonly #watched: readonly Watched[];
  readonly #onLook: (changed: ReadonlySet<Part>) => void;
  readonly #timer: NodeJS.Timeout;
  #current: Protection = { tls: undefined, secrets: undefined, tokens: undefined };

  /** Throws CONFIG_INVALID or INSECURE_PERMISSIONS. Calls `onChecked` after each later check. */
  constructor(
    paths: ProtectionPaths,
    { log, onLook }: { readonly log: Log; onLook(changed: ReadonlySet<Part>): void },
  ) {
    this.#log = log;
    this.#onLook = onLook;
    this.#watched = this.#watch(paths);
    for (const watched of this.#watched) {
      watched.marks = marksOf(watched.paths);
      watched.load();
    }
    this.#timer = setInterval(() => this.look(), lookMs).unref();
  }

  get current(): Protection {
    return this.#current;
  }

  look(): void {
    const changed = new Set<Part>();
    for (const watched of this.#watched) {
      const marks = marksOf(watched.paths);
      if (marks === watched.marks) continue;
      watched.marks = marks;
      for (const part of this.#reload(watched)) changed.add(part);
    }
    this.#onLook(changed);
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #reload(watched: Watched): readonly Part[] {
    const { paths, load } = watched;
    try {
      const parts = load();
      this.#log.info("protection.reloaded", { paths, parts });
      return parts;
    } catch (error) {
      const why = messageOf(error);
      this.#log.error("protection.kept", { paths, why });
      // Retry at the next check, or a token revoked during a descriptor shortage would stay valid.
      if (error instanceof Error && isShortage(error.cause)) watched.marks = "";
      return [];
    }
  }

  #watch({ tlsCert, tlsKey, tlsCa, peerSecretFile, tokenFile }: ProtectionPaths): Watched[] {
    const watched: Watched[] = [];
    if (tlsCert !== undefined && tlsKey !== undefined) {
      const paths = [tlsCert, tlsKey, ...(tlsCa === undefined ? [] : [tlsCa])];
      const load = (): readonly Part[] => this.#loadTls({ tlsCert, tlsKey, tlsCa });
      watched.push({ paths, load, marks: "" });
    }
    if (peerSecretFile !== undefined) {
      const load = (): readonly Part[] => {
        this.#current = { ...this.#current, secrets: readSecrets(peerSecretFile) };
        return ["secrets"];
      };
      watched.push({ paths: [peerSecretFile], load, marks: "" });
    }
    if (tokenFile !== undefined) {
      const load = (): readonly Part[] => {
        const tokens = parseTokens(readSecretFile(tokenFile), tokenFile);
        this.#current = { ...this.#current, tokens };
        if ((peerSecretFile ?? tlsCa) !== undefined) return ["tokens"];
        const secrets = secretsOf(tokens.forNodes);
        if (secrets === undefined && this.#current.secrets !== undefined) {
          // Keep the previous secrets, or peers could no longer authenticate each other.
          const why = "no non-expiring admin token remains; peers keep using the previous one";
          this.#log.error("protection.kept", { paths: [tokenFile], why });
          return ["tokens"];
        }
        this.#current = { ...this.#current, secrets };
        return ["tokens", "secrets"];
      };
      watched.push({ paths: [tokenFile], load, marks: "" });
    }
    return watched;
  }

  #loadTls(paths: {
    readonly tlsCert: string;
    readonly tlsKey: string;
    readonly tlsCa: string | undefined;
  }): readonly Part[] {
    const { tlsCert, tlsKey, tlsCa } = paths;
    const cert = readSettingFile(tlsCert, decodePem);
    const key = readSecretFile(tlsKey, decodePem);
    const ca = tlsCa === undefined ? undefined : readSettingFile(tlsCa, decodePem);
    checkTls({ cert, key, ca }, paths);
    this.#warnOfEnd(tlsCert, new X509Certificate(cert));
    const before = this.#current.tls;
    this.#current = { ...this.#current, tls: { cert, key, ca } };
    return before !== undefined && before.ca !== ca ? ["tls", "authority"] : ["tls"];
  }

  #warnOfEnd(path: string, { validTo }: X509Certificate): void {
    const days = Math.floor((Date.parse(validTo) - Date.now()) / dayMs);
    if (days < 0) this.#log.error("certificate.expired", { path, validTo });
    else if (days < warnDays) this.#log.warn("certificate.expires", { path, validTo });
  }
}

function readSecrets(path: string): PeerSecrets {
  const secrets = parseSecrets(readSecretFile(path));
  if (secrets !== undefined) return secrets;
  throw invalidConfig([
    `${path} must contain one secret per line, each of at least 16 characters; ` +
      "comments, such as lines that begin with #, do not count (kvctl token secret writes one)",
  ]);
}

/** Parses each file separately, so that an OpenSSL error can name the file. */
function checkTls(
  { cert, key, ca }: NodeTls,
  paths: {
    readonly tlsCert: string;
    readonly tlsKey: string;
    readonly tlsCa: string | undefined;
  },
): void {
  const steps: readonly (readonly [string, () => unknown])[] = [
    [`${paths.tlsCert} must contain a PEM certificate`, () => new X509Certificate(cert)],
    [
      `${paths.tlsKey} must contain the PEM private key of ${paths.tlsCert}`,
      () => createSecureContext({ cert, key }),
    ],
    [
      `${paths.tlsCa} must contain a PEM CA certificate`,
      () => ca === undefined || new X509Certificate(ca),
    ],
  ];
  for (const [must, attempt] of steps) {
    try {
      attempt();
    } catch (cause) {
      const said = messageOf(cause);
      throw new ClusterError("CONFIG_INVALID", `${must} (${said})`, { cause });
    }
  }
}

function marksOf(paths: readonly string[]): string {
  return paths.map(markOfFile).join("\n");
}
