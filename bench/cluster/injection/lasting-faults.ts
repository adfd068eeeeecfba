/** Faults that impair one node until they are ended. The benchmark and the campaigns share them. */
import { randomBytes } from "node:crypto";
import {
  clientHostId,
  type DirectedLink,
  type HostId,
  type LinkTable,
  linksBetween,
  perfectQuality,
} from "./links.ts";

export interface FaultTarget {
  readonly links: LinkTable;
  readonly host: HostId;
  /** The other nodes. The first is the other end of a cut link. */
  readonly peers: readonly HostId[];
  readonly pid: number;
  readonly syncs: {
    setDelay(ms: number): void | Promise<void>;
    clearDelay(): void | Promise<void>;
  };
  /** Starts the `index`th write that the target must replicate, and handles its outcome. */
  writeLarge(index: number, value: Buffer): void;
}

type EndFault = () => void | Promise<void>;

export interface LastingFault {
  readonly name: string;
  /** Whether the node stays impaired, so that the cluster's status must name it. */
  readonly mustBeReported: boolean;
  begin(target: FaultTarget): EndFault | Promise<EndFault>;
}

/** The steady writes use 41 % of the 20 Mbit/s, so the burst drains in about 4 s. */
const narrow = { bytesPerSecond: 2_500_000, valueBytes: 100 << 10, intervalMs: 100, burst: 60 };

const lastingFaults: readonly LastingFault[] = [
  { name: "slow-disk", mustBeReported: true, begin: (target) => delaySyncs(target, 1_000) },
  {
    name: "stalled-disk",
    mustBeReported: true,
    begin: (target) => delaySyncs(target, Number.POSITIVE_INFINITY),
  },
  { name: "slow-network", mustBeReported: true, begin: delayLinks },
  { name: "slow-process", mustBeReported: true, begin: throttleProcess },
  { name: "flapping", mustBeReported: true, begin: flap },
  {
    name: "cut-link",
    mustBeReported: true,
    begin: ({ links, host, peers }) => cut(links, bothWays(host, peers.slice(0, 1))),
  },
  { name: "dropped-connections", mustBeReported: false, begin: dropConnections },
  { name: "narrow-link", mustBeReported: false, begin: limitBandwidth },
];

/** Selects faults by name prefix. "lasting" and the empty list select all. */
export function selectLastingFaults(prefixes: readonly string[]): readonly LastingFault[] {
  if (prefixes.length === 0 || prefixes.includes("lasting")) return lastingFaults;
  return lastingFaults.filter(({ name }) => prefixes.some((prefix) => name.startsWith(prefix)));
}

async function delaySyncs({ syncs }: FaultTarget, ms: number): Promise<EndFault> {
  await syncs.setDelay(ms);
  return () => syncs.clearDelay();
}

function delayLinks({ links, host, peers }: FaultTarget): EndFault {
  const delayed = bothWays(host, [clientHostId, ...peers]);
  links.setQuality(delayed, { ...perfectQuality, delayMs: 200 });
  return () => links.resetQuality(delayed);
}

function throttleProcess({ pid }: FaultTarget): EndFault {
  return repeat({ onMs: 600, offMs: 100 }, () => {
    process.kill(pid, "SIGSTOP");
    return () => void process.kill(pid, "SIGCONT");
  });
}

function flap({ links, host, peers }: FaultTarget): EndFault {
  return repeat({ onMs: 3_000, offMs: 3_000 }, () =>
    cut(links, bothWays(host, [clientHostId, ...peers])),
  );
}

/** As when a firewall loses its state: open connections never recover, and new ones work. */
function dropConnections({ links, host, peers }: FaultTarget): EndFault {
  const nodes = [host, ...peers];
  for (const link of linksBetween(nodes, nodes)) links.blackhole(link);
  links.blackhole({ from: clientHostId, to: host });
  return () => undefined;
}

function limitBandwidth({ links, host, peers, writeLarge }: FaultTarget): EndFault {
  const limited = bothWays(host, peers);
  links.setQuality(limited, { ...perfectQuality, bytesPerSecond: narrow.bytesPerSecond });
  // Text, so that its size is the same in every value encoding.
  const value = Buffer.from(randomBytes(0.75 * narrow.valueBytes).toString("base64"));
  let written = 0;
  while (written < narrow.burst) writeLarge(written++, value);
  const timer = setInterval(() => writeLarge(written++, value), narrow.intervalMs);
  return () => {
    clearInterval(timer);
    links.resetQuality(limited);
  };
}

function cut(table: LinkTable, links: readonly DirectedLink[]): () => void {
  table.cut(links);
  return () => table.heal(links, { reset: false });
}

/** Applies a fault for `onMs`, ends it for `offMs`, and repeats. */
function repeat(
  { onMs, offMs }: { onMs: number; offMs: number },
  begin: () => () => void,
): EndFault {
  let end: (() => void) | undefined;
  let timer: NodeJS.Timeout;
  const toggle = (): void => {
    end?.();
    end = end === undefined ? begin() : undefined;
    timer = setTimeout(toggle, end === undefined ? offMs : onMs);
  };
  toggle();
  return () => {
    clearTimeout(timer);
    end?.();
  };
}

function bothWays(host: HostId, others: readonly HostId[]): DirectedLink[] {
  return [...linksBetween([host], others), ...linksBetween(others, [host])];
}
