/**
 * Probes which faults this machine can inject, so that a run can report what it skipped and why.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { canResolveSources } from "../../bench/cluster/injection/connection-source.ts";
import { failureReason, runSystemCommand } from "./commands.ts";
import { openNamespaceNetwork } from "./namespaces.ts";
import { Teardown } from "./teardown.ts";
import { mountImage, mountMemory } from "./volumes.ts";

export type Capability =
  "signals" | "links" | "descriptors" | "memory-disk" | "image" | "namespaces";

export interface ProbeResult {
  readonly ability: Capability;
  readonly means: string;
  /** Why the capability is unavailable, or undefined if it is available. */
  readonly why: string | undefined;
}

const means: Readonly<Record<Capability, string>> = {
  signals: "kill -9, SIGTERM, SIGSTOP",
  links: "per-link proxies: partitions, delays, half-open connections, bit flips",
  descriptors: "file descriptor exhaustion (prlimit)",
  "memory-disk": "a small tmpfs that fills up",
  image: "power cuts on a loop-mounted ext4 image",
  namespaces: "silent packet loss in network namespaces",
};

/** Tries each capability once in the empty directory `scratch`. */
export function probeCapabilities(scratch: string): readonly ProbeResult[] {
  const isLinux = process.platform === "linux";
  const isRoot = process.getuid?.() === 0;
  const probes: Readonly<Record<Capability, () => void>> = {
    signals: () => throwIf(process.platform === "win32", "POSIX signals are not available"),
    links: () => throwIf(!canResolveSources(), "/proc/net/tcp or /proc/self/fd is missing"),
    descriptors: () => {
      runSystemCommand("prlimit", "--version");
    },
    "memory-disk": () => {
      throwIf(!isLinux || !isRoot, "mounting needs root, on Linux");
      probeIn(scratch, "tmpfs", (path, teardown) => mountMemory(path, 4 << 20, teardown));
    },
    image: () => {
      throwIf(!isLinux || !isRoot, "mounting needs root, on Linux");
      probeIn(scratch, "image", (path, teardown) =>
        mountImage(path, 16 << 20, teardown).cutPower(),
      );
    },
    namespaces: () => {
      throwIf(!isLinux || !isRoot, "namespaces need root, on Linux");
      probeIn(scratch, "net", (_path, teardown) => {
        const network = openNamespaceNetwork(`ew-doctor-${process.pid}`, teardown);
        network.addNode(1);
        runSystemCommand("nsenter", "--version");
      });
    },
  };
  return (Object.keys(probes) as Capability[]).map((ability) => ({
    ability,
    means: means[ability],
    why: failureReason(probes[ability]),
  }));
}

export function formatProbeResults(results: readonly ProbeResult[]): string {
  return results
    .map(({ ability, means: description, why }) => {
      const verdict = why === undefined ? "yes" : `SKIPPED: ${why}`;
      return `  ${ability.padEnd(12)} ${description}: ${verdict}\n`;
    })
    .join("");
}

function throwIf(isMissing: boolean, why: string): void {
  if (isMissing) throw new Error(why);
}

function probeIn(
  scratch: string,
  name: string,
  attempt: (path: string, teardown: Teardown) => unknown,
): void {
  const teardown = new Teardown();
  try {
    const path = join(scratch, `doctor-${name}`);
    mkdirSync(path, { recursive: true });
    attempt(path, teardown);
  } finally {
    teardown.run();
  }
}
