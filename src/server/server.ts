/** Node startup: validates settings, opens the engine and listener, and establishes membership. */
import { withAbsolutePaths } from "../../native-free-engine/base/absolute-path.ts";
import type { ClusterError } from "../errors.ts";
import { pathSettings } from "../path-settings.ts";
import { type Address, formatAddress, parseAddress } from "../transport/address.ts";
import type { RunningNode } from "./api.ts";
import { Gate } from "./auth/authenticator.ts";
import { NodeClock } from "./clock.ts";
import { lackingAt, refuseOpenAddress } from "./config/bind-policy.ts";
import { checkConfig, listenDefault, type NodeConfig, type Settings } from "./config/config.ts";
import { openNodeEngine, readIdentity } from "./data-directory.ts";
import { listen } from "./listener/listener.ts";
import { openLog } from "./logging/log.ts";
import type { Identity } from "./membership/identity.ts";
import { found, join, resume } from "./membership/startup.ts";
import { Running } from "./running-node.ts";

export type { RunningNode } from "./api.ts";
export type { NodeConfig } from "./config/config.ts";

/**
 * Creates, joins or resumes a cluster, and resolves once the node accepts connections. On failure,
 * closes everything it opened and rejects with a ClusterError.
 */
export async function startNode(config: NodeConfig): Promise<RunningNode> {
  const settings = await checkConfig(withAbsolutePaths(config, pathSettings));
  const log = await openLog(settings.logLevel);
  const clock = new NodeClock();
  const opened: { close(): Promise<void> }[] = [];
  try {
    const gate = new Gate(settings, { log, now: () => clock.now() });
    opened.push({ close: async () => gate.close() });
    const engine = await openNodeEngine(settings);
    opened.push(engine);
    const known = await readIdentity(engine, settings.data);
    const wanted = addressToListenOn(settings, known);
    // Listen before joining, because members connect as soon as they learn of this node.
    const listener = await listen({ ...wanted, tls: gate.nodeTls });
    opened.push(listener);
    gate.onLook((changed) => {
      if (changed.has("tls") && gate.nodeTls !== undefined) listener.setTls(gate.nodeTls);
    });
    const { port } = listener.address;
    const lacking = lackingAt(formatAddress(listener.address), settings);
    if (lacking.length > 0) log.warn("node.insecure", { lacking });
    const address = settings.advertise ?? formatAddress({ host: wanted.host, port });
    const parts = { engine, settings, address, log, gate, now: () => clock.now() };
    const become = settings.join.length === 0 ? found : join;
    const membership = known === undefined ? await become(parts) : await resume(parts, known);
    return await Running.start({ engine, listener, gate, membership, settings, log, clock });
  } catch (error) {
    for (const part of opened.reverse()) await part.close().catch(() => undefined);
    log.error("node.failed", { code: (error as ClusterError).code, why: String(error) });
    throw error;
  }
}

/** A restarted node reuses its previous address unless the settings override it. */
function addressToListenOn(settings: Settings, known: Identity | undefined): Address {
  const listenAt = settings.listen ?? (settings.advertise ? undefined : known?.address);
  const text = listenAt ?? listenDefault;
  refuseOpenAddress(text, settings);
  const address = parseAddress(text) as Address;
  const before = parseAddress(known?.address ?? "");
  const mayMove = address.port !== 0 || settings.advertise !== undefined || before === undefined;
  return mayMove ? address : { host: address.host, port: before.port };
}
