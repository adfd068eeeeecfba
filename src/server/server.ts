/** Node startup: validates settings, opens the engine and listener, and establishes membership. */

import {
  type WithFileUrls,
  withAbsolutePaths,
} from "../../native-free-engine/base/absolute-path.ts";
import { rethrowLoadFailure } from "../../native-free-engine/base/lazy-package.ts";
import { PrivateView, syncTimesOf } from "../../native-free-engine/online-repair.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import { retryFileCall } from "../files/busy-files.ts";
import { findDatabaseDirectory } from "../files/volumes.ts";
import { type PathSetting, pathSettings } from "../settings/node-settings.ts";
import { ensureStoreFormat } from "../store/encoding/store-format.ts";
import { Healer } from "../store/healing/healer.ts";
import { type Address, formatAddress, isWildcard, parseAddress } from "../transport/address.ts";
import type { Dial } from "../transport/sockets.ts";
import type { RunningNode } from "./api.ts";
import { Authenticator } from "./auth/authenticator.ts";
import { NodeClock } from "./clock.ts";
import {
  checkConfig,
  invalidConfig,
  listenDefault,
  type NodeConfig,
  type Settings,
} from "./config/config.ts";
import { Listeners } from "./listener/listeners.ts";
import { openLog } from "./logging/log.ts";
import { RecentEvents } from "./logging/recent-events.ts";
import { bootstrapWithSeeds } from "./membership/bootstrap.ts";
import { BootstrapBarrier } from "./membership/bootstrap-barrier.ts";
import { noPortAddress } from "./membership/identity.ts";
import { readInitialMembers } from "./membership/initial-members.ts";
import { warnAboutIgnoredWeight } from "./membership/restart-checks.ts";
import {
  createCluster,
  joinAsNewNode,
  type Membership,
  resumeMembership,
} from "./membership/startup.ts";
import { NodeMonitor } from "./metrics/node-monitor.ts";
import { SyncMonitor } from "./metrics/sync-monitor.ts";
import { ScriptCache } from "./redis/script-cache.ts";
import { ScriptThreads } from "./redis/script-threads.ts";
import { RequestService } from "./requests/request-service.ts";
import { NodeServer } from "./running-node.ts";
import { openNodeEngine, readIdentity } from "./storage/data-directory.ts";
import { missingDatabaseError } from "./storage/read-only-directory.ts";

export type { RunningNode } from "./api.ts";
export type { NodeConfig } from "./config/config.ts";

/**
 * Creates, joins or resumes a cluster, and resolves once the node accepts connections. On failure,
 * closes everything it opened and rejects with a ClusterError. `dialPeer` replaces the function that
 * connects to other members; the package's `startNode` does not take it.
 */
export function startNode(config: NodeConfig, dialPeer?: Dial): Promise<RunningNode> {
  return start(config, undefined, dialPeer);
}

interface LocalOptions {
  readonly keepsProtocol?: boolean | undefined;
  /** A consistent bucket that a new database has from the start. */
  readonly firstBucket?: string | undefined;
}

/** Where the node of `open` keeps its data. */
type LocalStorage = LocalOptions &
  (
    | { readonly kind: "directory"; readonly wallTime?: undefined; readonly view?: PrivateView }
    | { readonly kind: "memory"; readonly wallTime: () => number; readonly view?: undefined }
  );

/** Starts the node of `open`. It is its cluster's only member, and needs no TCP port. */
export function startLocalNode(
  config: WithFileUrls<NodeConfig, PathSetting>,
  storage: LocalStorage,
): Promise<NodeServer> {
  return start(config, storage);
}

/** Starts a node that changes no file, takes no lock, and serves only this thread. */
export async function startReadOnlyNode(
  config: NodeConfig,
): Promise<{ node: NodeServer; view: PrivateView }> {
  const view = new PrivateView();
  return { node: await start(config, { kind: "directory", view, keepsProtocol: true }), view };
}

export async function checkLocalConfig(config: NodeConfig): Promise<Settings> {
  const settings = await checkConfig(config);
  if (settings.join.length > 0)
    throw invalidConfig(["open does not join a cluster; pass the cluster's URL as the location"]);
  return settings;
}

async function start(
  config: WithFileUrls<NodeConfig, PathSetting>,
  local: LocalStorage | undefined,
  dialPeer?: Dial,
): Promise<NodeServer> {
  const resolved = withAbsolutePaths<NodeConfig>(config, pathSettings);
  const settings = await (local ? checkLocalConfig(resolved) : checkConfig(resolved));
  const isInMemory = local?.kind === "memory";
  const clock = new NodeClock(local?.wallTime);
  const events = new RecentEvents(clock);
  const log = events.wrap(await openLog(settings.logLevel));
  const openResources: { close(): Promise<void> }[] = [];
  try {
    const auth = await retryFileCall(() => new Authenticator(settings, { log, now: clock.wall }));
    openResources.push({ close: async () => auth.files.close() });
    const isReadOnly = local?.view !== undefined;
    const healer = new Healer(log, !isReadOnly);
    const engine = await openNodeEngine(settings, healer, local?.kind, local?.view);
    openResources.push(engine);
    const isEmpty = await ensureStoreFormat(engine);
    const identity = await readIdentity(engine, settings.data);
    if (isReadOnly && identity === undefined) throw missingDatabaseError(settings.data);
    const saved = identity?.address === noPortAddress ? undefined : identity?.address;
    const bindAddress = addressToListenOn(settings, saved);
    const advertisedName = (parseAddress(settings.advertise ?? "") ?? bindAddress).host;
    const requests = new RequestService(log, local?.wallTime);
    openResources.push({ close: async () => requests.close() });
    const monitor = new NodeMonitor({
      engine,
      syncs: new SyncMonitor(syncTimesOf(engine), log),
      certificateExpiry: () => auth.files.certificateExpiry,
    });
    const listeners = new Listeners(settings, auth, log);
    openResources.push(listeners);
    const hasPort = local === undefined || settings.listen !== undefined;
    // Listen before joining, because members connect as soon as they learn of this node.
    const httpDeps = { settings, auth, requests, monitor, listeners, advertisedName };
    const mainPort = hasPort ? await import("./main-port.ts").catch(rethrowLoadFailure) : undefined;
    const listener = await mainPort?.listenOnMainPort(bindAddress, httpDeps).catch((error) => {
      throw withPortReuse(error, settings, bindAddress);
    });
    const scripts = new ScriptThreads(log);
    openResources.push(scripts);
    const scriptCache = new ScriptCache();
    const redisDeps = {
      auth,
      requests,
      scripts,
      scriptCache,
      monitor,
      log,
      splitsMulti: settings.redisSplitMulti,
      hasStandardErrors: settings.redisErrors === "standard",
    };
    const redisAddress = parseAddress(settings.redis ?? "");
    const redis =
      redisAddress &&
      (await listeners.start(redisAddress, async (options) =>
        (
          await import("./redis/listener.ts").catch(rethrowLoadFailure)
        ).listenForRedis(options, redisDeps),
      ));
    const bound =
      listener && formatAddress({ host: bindAddress.host, port: listener.address.port });
    const address = settings.advertise ?? bound ?? saved ?? noPortAddress;
    const deps = {
      engine,
      settings,
      config: resolved,
      address,
      log,
      auth,
      local: local && { hasPort, firstBucket: isEmpty ? local.firstBucket : undefined },
      now: clock.wall,
    };
    const initialize = (): Promise<Membership> => {
      if (listener === undefined || settings.join.length === 0) return createCluster(deps);
      if (settings.bootstrapExpect === undefined) return joinAsNewNode(deps);
      return bootstrapWithSeeds({ ...deps, listener });
    };
    const membership = await (identity ? resumeMembership(deps, identity) : initialize());
    if (identity !== undefined) warnAboutIgnoredWeight(resolved, membership, log);
    const node = await NodeServer.start({
      engine,
      healer,
      listener,
      listeners,
      redisUrl: redis?.urlAt(isWildcard(redisAddress?.host ?? "") ? advertisedName : undefined),
      scripts,
      scriptCache,
      requests,
      monitor,
      auth,
      dialPeer,
      membership,
      initialMembers: await readInitialMembers(engine),
      barrier: await BootstrapBarrier.load(deps),
      settings,
      log,
      events,
      clock,
      isInMemory,
      hasPort,
      isReadOnly,
      reclaimsAtClose: local?.kind === "directory" && !isReadOnly,
      keepsProtocol: local?.keepsProtocol === true,
    });
    await node.waitForProtocolUpgrade();
    if (!isInMemory && !isReadOnly)
      await listeners.startLocal({
        directory: findDatabaseDirectory(settings.data),
        syncsWrites: settings.durability === "sync",
        admit: () => node.admitLocalClient(),
      });
    await node.waitForPeerContact();
    return node;
  } catch (error) {
    for (const resource of openResources.reverse()) await resource.close().catch(() => undefined);
    log.error("node.failed", { code: (error as ClusterError).code, why: String(error) });
    throw error;
  }
}

/** A restarted node reuses its previous address unless the settings override it. */
function addressToListenOn(settings: Settings, saved: string | undefined): Address {
  const listenAt = settings.listen ?? (settings.advertise ? undefined : saved);
  const address = parseAddress(listenAt ?? listenDefault) as Address;
  const previous = parseAddress(saved ?? "");
  const useConfiguredPort =
    address.port !== 0 || settings.advertise !== undefined || previous === undefined;
  return useConfiguredPort ? address : { host: address.host, port: previous.port };
}

function withPortReuse(error: unknown, { listen, data }: Settings, { port }: Address): unknown {
  const isReused = port !== 0 && parseAddress(listen ?? "")?.port === 0;
  if (!isClusterError(error, "ADDRESS_UNAVAILABLE") || !isReused) return error;
  const reason = `port 0 reuses port ${port}, which the node in ${data} had last`;
  const message = `${error.message}; ${reason}; free that port, or set another explicitly`;
  return new ClusterError(error.code, message, { cause: error.cause });
}
