/** Starts, drains and closes a node's listeners, and applies the bind policy to each. */

import { openFileLimit } from "../../../native-free-engine/base/open-file-limit.ts";
import { clearTimeout, setTimeout } from "../../../native-free-engine/base/real-timers.ts";
import { messageOf } from "../../errors.ts";
import { type Address, formatAddress } from "../../transport/address.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { NodeTls } from "../auth/credential-files.ts";
import {
  enforceBindPolicy,
  missingSecurityFlags,
  type SecuritySettings,
} from "../config/bind-policy.ts";
import { type Log, throttleLog } from "../logging/log.ts";
import { descriptorBudget } from "../resource-limits.ts";
import { ConnectionLimit } from "./connection-limit.ts";
import { LocalListener, type LocalListenerOptions } from "./local-listener.ts";
import type { PortOptions } from "./port.ts";

export interface Listener {
  /** The bound address, with the actual port if port 0 was requested. */
  readonly address: Address;
  /** Replaces the certificate for new connections. Has no effect on a plaintext listener. */
  setTls(tls: NodeTls): void;
  /** Called when shutdown begins. Refuses new clients, and still answers the requests in flight. */
  drain(): void;
  /** Closes all connections and resolves once the port is free. */
  close(): Promise<void>;
}

const localRetryMs = 2_000;

export class Listeners {
  readonly #started: Pick<Listener, "drain" | "close">[] = [];
  readonly #security: SecuritySettings;
  readonly #auth: Authenticator;
  readonly #log: Log;
  readonly #connectionLimit: ConnectionLimit;
  #localRetry: NodeJS.Timeout | undefined;
  #isDraining = false;

  constructor(security: SecuritySettings, auth: Authenticator, log: Log) {
    this.#security = security;
    this.#auth = auth;
    this.#log = log;
    const logLimit = throttleLog((fields, suppressed) =>
      log.warn("connections.full", { ...fields, suppressed }),
    );
    const budget = descriptorBudget(openFileLimit());
    this.#connectionLimit = new ConnectionLimit(budget, (limit) => logLimit({ limit }));
  }

  /** Rejects with INSECURE_BIND, without calling `listen`, if the bind policy forbids `address`. */
  async start<L extends Listener>(
    address: Address,
    listen: (options: PortOptions) => Promise<L>,
  ): Promise<L> {
    const auth = this.#auth;
    enforceBindPolicy(formatAddress(address), this.#security);
    const listener = await listen({
      ...address,
      tls: auth.nodeTls,
      connectionLimit: this.#connectionLimit,
    });
    this.#started.push(listener);
    auth.files.onChecked((changed) => {
      if (changed.has("tls") && auth.nodeTls !== undefined) listener.setTls(auth.nodeTls);
    });
    const lacking = missingSecurityFlags(formatAddress(listener.address), this.#security);
    if (lacking.length > 0) this.#log.warn("node.insecure", { lacking });
    return listener;
  }

  /** Lets the other openers of the directory connect. After a failure, as on a full disk, it retries. */
  async startLocal(options: LocalListenerOptions, isRetry = false): Promise<void> {
    if (this.#isDraining) return;
    const listener = new LocalListener(options);
    this.#started.push(listener);
    try {
      await listener.listen();
      this.#checkLocalLater(listener, options);
    } catch (error) {
      listener.drain();
      this.#started.splice(this.#started.indexOf(listener), 1);
      if (this.#isDraining) return;
      if (!isRetry) this.#log.warn("node.not-shared", { why: messageOf(error) });
      const retry = (): void => void this.startLocal(options, true);
      this.#localRetry = setTimeout(retry, localRetryMs).unref();
    }
  }

  /** Replaces a listener whose files were deleted. Its connections stay open. */
  #checkLocalLater(listener: LocalListener, options: LocalListenerOptions): void {
    if (this.#isDraining) return;
    this.#localRetry = setTimeout(() => {
      if (!listener.isUnreachable) return this.#checkLocalLater(listener, options);
      listener.drain();
      void this.startLocal(options);
    }, localRetryMs).unref();
  }

  drain(): void {
    this.#isDraining = true;
    clearTimeout(this.#localRetry);
    for (const listener of this.#started) listener.drain();
  }

  async close(): Promise<void> {
    clearTimeout(this.#localRetry);
    await Promise.all(this.#started.map((listener) => listener.close()));
  }
}
