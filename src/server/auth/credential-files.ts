/**
 * Loads and watches a node's TLS, peer secret and token files. An invalid file is fatal at startup.
 * On a reload the error is logged and the previous credentials stay in effect.
 */

import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { isResourceShortage } from "../../../native-free-engine/errors.ts";
import { ClusterError, isError, messageOf } from "../../errors.ts";
import { decodePem } from "../../settings-text.ts";
import { invalidConfig, type NodeConfig } from "../config/config.ts";
import { fingerprintFile, readSecretFile, readSettingFile } from "../files.ts";
import type { Log } from "../logging/log.ts";
import { derivePeerSecrets, type PeerSecrets, parseSecrets } from "./peer-proof.ts";
import { parseTokens, type TokenRegistry } from "./tokens.ts";

/** A node's certificate, private key and trusted CA, all PEM-encoded. */
export interface NodeTls {
  readonly cert: string;
  readonly key: string;
  readonly ca: string | undefined;
}

export interface NodeCredentials {
  readonly tls: NodeTls | undefined;
  readonly secrets: PeerSecrets | undefined;
  readonly tokens: TokenRegistry | undefined;
}

export type CredentialPaths = Pick<
  NodeConfig,
  "tlsCert" | "tlsKey" | "tlsCa" | "peerSecretFile" | "tokenFile"
>;

/** The credentials that a reload can change. `authority` is the CA certificate. */
export type CredentialKind = "tls" | "authority" | "secrets" | "tokens";
type FilesCheckedListener = (changed: ReadonlySet<CredentialKind>) => void;

const checkIntervalMs = 2_000;
const dayMs = 86_400_000;
const expiryWarningDays = 14;
const expiryCheckIntervalMs = 3_600_000;

interface WatchedFiles {
  readonly paths: readonly string[];
  /** Loads the files and returns which credentials were replaced. Replaces none if it throws. */
  load(): readonly CredentialKind[];
  /** The files' timestamps, sizes and inodes at the last poll, used to detect changes. */
  fingerprint: string;
}

export class CredentialFiles {
  readonly #log: Log;
  readonly #watchedFiles: readonly WatchedFiles[];
  readonly #onChecked: FilesCheckedListener;
  readonly #pollTimer: NodeJS.Timeout;
  #leaf: { readonly path: string; readonly certificate: X509Certificate } | undefined;
  #expiryCheckedAt = 0;
  #current: NodeCredentials = { tls: undefined, secrets: undefined, tokens: undefined };

  /** Loads the files or throws. Then polls for changes and calls `onChecked` after each poll. */
  constructor(paths: CredentialPaths, log: Log, onChecked: FilesCheckedListener) {
    this.#log = log;
    this.#onChecked = onChecked;
    this.#watchedFiles = this.#watch(paths);
    for (const watched of this.#watchedFiles) {
      watched.fingerprint = fingerprintFiles(watched.paths);
      watched.load();
    }
    this.#pollTimer = setInterval(() => this.reloadChanged(), checkIntervalMs).unref();
  }

  get current(): NodeCredentials {
    return this.#current;
  }

  get certificate(): X509Certificate | undefined {
    return this.#leaf?.certificate;
  }

  reloadChanged(): void {
    const changed = new Set<CredentialKind>();
    for (const watched of this.#watchedFiles) {
      const fingerprint = fingerprintFiles(watched.paths);
      if (fingerprint === watched.fingerprint) continue;
      watched.fingerprint = fingerprint;
      for (const part of this.#reload(watched)) changed.add(part);
    }
    if (Math.abs(Date.now() - this.#expiryCheckedAt) >= expiryCheckIntervalMs)
      this.#warnIfExpiring();
    this.#onChecked(changed);
  }

  close(): void {
    clearInterval(this.#pollTimer);
  }

  #reload(watched: WatchedFiles): readonly CredentialKind[] {
    const { paths, load } = watched;
    try {
      const parts = load();
      this.#log.info("protection.reloaded", { paths, parts });
      return parts;
    } catch (error) {
      const why = messageOf(error);
      this.#log.error("protection.kept", { paths, why });
      // If the process ran out of file descriptors, clear the fingerprint so that the next check
      // reloads the file. Otherwise a token that was just revoked would stay valid.
      if (isError(error) && isResourceShortage(error.cause)) watched.fingerprint = "";
      return [];
    }
  }

  #watch({ tlsCert, tlsKey, tlsCa, peerSecretFile, tokenFile }: CredentialPaths): WatchedFiles[] {
    const watched: WatchedFiles[] = [];
    if (tlsCert !== undefined && tlsKey !== undefined) {
      const paths = [tlsCert, tlsKey, ...(tlsCa === undefined ? [] : [tlsCa])];
      const load = (): readonly CredentialKind[] => this.#loadTls(tlsCert, tlsKey, tlsCa);
      watched.push({ paths, load, fingerprint: "" });
    }
    if (peerSecretFile !== undefined) {
      const load = (): readonly CredentialKind[] => {
        this.#current = { ...this.#current, secrets: readSecrets(peerSecretFile) };
        return ["secrets"];
      };
      watched.push({ paths: [peerSecretFile], load, fingerprint: "" });
    }
    if (tokenFile !== undefined) {
      const load = (): readonly CredentialKind[] => {
        const tokens = parseTokens(readSecretFile(tokenFile), tokenFile);
        this.#current = { ...this.#current, tokens };
        if ((peerSecretFile ?? tlsCa) !== undefined) return ["tokens"];
        const secrets = derivePeerSecrets(tokens.permanentAdminDigests);
        if (secrets === undefined && this.#current.secrets !== undefined) {
          // The peer secrets are derived from non-expiring admin tokens, and none remains. Keep the
          // previous secrets, or peers could no longer authenticate each other.
          const why = "no non-expiring admin token remains; peers keep using the previous one";
          this.#log.error("protection.kept", { paths: [tokenFile], why });
          return ["tokens"];
        }
        this.#current = { ...this.#current, secrets };
        return ["tokens", "secrets"];
      };
      watched.push({ paths: [tokenFile], load, fingerprint: "" });
    }
    return watched;
  }

  #loadTls(tlsCert: string, tlsKey: string, tlsCa: string | undefined): readonly CredentialKind[] {
    const cert = readSettingFile(tlsCert, decodePem);
    const key = readSecretFile(tlsKey, decodePem);
    const ca = tlsCa === undefined ? undefined : readSettingFile(tlsCa, decodePem);
    const parsed = parsePem(tlsCert, "a PEM certificate", () => new X509Certificate(cert));
    parsePem(tlsKey, `the PEM private key of ${tlsCert}`, () => createSecureContext({ cert, key }));
    if (ca !== undefined) parsePem(tlsCa!, "a PEM CA certificate", () => new X509Certificate(ca));
    this.#leaf = { path: tlsCert, certificate: parsed };
    this.#warnIfExpiring();
    const before = this.#current.tls;
    this.#current = { ...this.#current, tls: { cert, key, ca } };
    return before !== undefined && before.ca !== ca ? ["tls", "authority"] : ["tls"];
  }

  #warnIfExpiring(): void {
    if (this.#leaf === undefined) return;
    this.#expiryCheckedAt = Date.now();
    const { path } = this.#leaf;
    const { validTo } = this.#leaf.certificate;
    const days = Math.floor((Date.parse(validTo) - Date.now()) / dayMs);
    if (days < 0) this.#log.error("certificate.expired", { path, validTo });
    else if (days < expiryWarningDays) this.#log.warn("certificate.expires", { path, validTo });
  }
}

function readSecrets(path: string): PeerSecrets {
  const secrets = parseSecrets(readSecretFile(path));
  if (secrets !== undefined) return secrets;
  throw invalidConfig([
    `${path} must contain one secret per line, each of at least 16 bytes; ` +
      'comments, such as lines that begin with #, do not count. Run "kvctl token secret" to ' +
      "create a secret",
  ]);
}

/** Runs `parse`. If it fails, throws an error with the file name and the expected content. */
function parsePem<T>(path: string, expected: string, parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    const message = `${path} must contain ${expected} (${messageOf(cause)})`;
    throw new ClusterError("CONFIG_INVALID", message, { cause });
  }
}

function fingerprintFiles(paths: readonly string[]): string {
  return paths.map(fingerprintFile).join("\n");
}
