/** Turns the `token` and `tls` options into the credentials of each new connection. */

import { clearTimeout, setTimeout } from "../../../native-free-engine/base/real-timers.ts";
import { describeType } from "../../../native-free-engine/base/text.ts";
import { type ClusterCode, ClusterError, invalidArgument, messageOf } from "../../errors.ts";
import type { DialTls, Headers } from "../../transport/sockets.ts";
import type { ConnectOptions } from "../api.ts";
import { checkedTlsOptions } from "./tls.ts";

export interface Credentials {
  readonly headers: Headers;
  /** Undefined for plaintext. */
  readonly tls: DialTls | undefined;
}

/** Fixed credentials, or a function that loads the current ones or rejects with a ClusterError. */
export type CredentialSource = Credentials | (() => Promise<Credentials>);

/** A function that takes longer fails the connection attempt, and the next one calls it again. */
const loadMsMax = 5_000;

/** Validates fixed options now, and the result of a function after each call. */
export function credentialSource({ token, tls }: ConnectOptions): CredentialSource {
  const fixed: Credentials = {
    headers: token === undefined || typeof token === "function" ? {} : headersFor(token),
    tls: typeof tls === "function" ? undefined : checkedTlsOptions(tls),
  };
  if (typeof token !== "function" && typeof tls !== "function") return fixed;
  const load = async (): Promise<Credentials> => {
    const [headers, dialTls] = await Promise.all([
      typeof token === "function" ? call("token", "AUTH_FAILED", token, headersFor) : fixed.headers,
      typeof tls === "function" ? call("tls", "TLS_FAILED", tls, checkedTlsOptions) : fixed.tls,
    ]);
    return { headers, tls: dialTls };
  };
  // Connections that open together share one call, which may be a request to a secret store.
  let loading: Promise<Credentials> | undefined;
  return () => {
    loading ??= load().finally(() => {
      loading = undefined;
    });
    return loading;
  };
}

async function call<Option, Checked>(
  name: string,
  code: ClusterCode,
  supply: () => Option | PromiseLike<Option>,
  check: (option: Option) => Checked,
): Promise<Checked> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<never>((_, reject) => {
    const fail = (): void => reject(new Error(`no result within ${loadMsMax} ms`));
    timer = setTimeout(fail, loadMsMax).unref();
  });
  try {
    const option = await Promise.race([supply(), timeout]);
    // A missing `return` must not turn TLS off.
    if (option === undefined || option === null)
      throw new Error(`it returned ${describeType(option)}`);
    return check(option);
  } catch (cause) {
    throw new ClusterError(code, `the ${name} function failed: ${messageOf(cause)}`, { cause });
  } finally {
    clearTimeout(timer);
  }
}

function headersFor(token: string): Headers {
  // The token is sent in an HTTP header, so allow only printable ASCII characters.
  // Trimming removes the final line feed of a token file, and a byte order mark.
  const text = `${token}`.trim();
  if (/^[\x21-\x7e]+$/.test(text)) return { authorization: `Bearer ${text}` };
  throw invalidArgument("token must consist of printable ASCII characters without spaces");
}
