/** Requires TLS and authentication before a node listens on a non-loopback address. */
import { ClusterError } from "../../errors.ts";
import { isLoopback, parseAddress } from "../../transport/address.ts";

export interface SecuritySettings {
  readonly insecure: boolean;
  readonly tlsCert?: string | undefined;
  readonly tlsCa?: string | undefined;
  readonly peerSecretFile?: string | undefined;
  readonly tokenFile?: string | undefined;
}

/** Lists the security flags that `listen` still needs. A loopback address needs none. */
export function missingSecurityFlags(listen: string, security: SecuritySettings): string[] {
  if (isLoopback(parseAddress(listen)?.host ?? "")) return [];
  const { tlsCert, tlsCa, peerSecretFile, tokenFile } = security;
  const missing = tlsCert === undefined ? ["--tls-cert and --tls-key, to encrypt connections"] : [];
  if (!peerSecretFile && !tlsCa)
    missing.push("--peer-secret-file or --tls-ca, to authenticate nodes");
  if (!tokenFile && !tlsCa) missing.push("--token-file or --tls-ca, to authenticate clients");
  return missing;
}

/** Throws INSECURE_BIND if security settings are missing and `insecure` is not set. */
export function enforceBindPolicy(listen: string, security: SecuritySettings): void {
  const missing = missingSecurityFlags(listen, security);
  if (security.insecure || missing.length === 0) return;
  throw new ClusterError(
    "INSECURE_BIND",
    `refusing to listen on non-loopback address ${listen}; missing: ${missing.join("; ")}. ` +
      "Listen on 127.0.0.1, or pass --insecure (insecure: true) on a trusted network",
  );
}
