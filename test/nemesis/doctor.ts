/**
 * Probes which faults this machine can inject, so that a run can report what it skipped and why.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { command, whyNot } from "./commands.ts";
import { openHub } from "./namespaces.ts";
import { Undoing } from "./undoing.ts";
import { mountImage, mountMemory } from "./volumes.ts";
import { canTellDiallers } from "./who-dials.ts";

export type Ability = "signals" | "links" | "descriptors" | "memory-disk" | "image" | "namespaces";

export interface Finding {
  readonly ability: Ability;
  readonly means: string;
  /** Why the capability is unavailable, or undefined if it is available. */
  readonly why: string | undefined;
}

const means: Readonly<Record<Ability, string>> = {
  signals: "kill -9, SIGTERM, SIGSTOP",
  links: "per-link proxies: partitions, delays, half-open connections, bit flips",
  descriptors: "file descriptor exhaustion (prlimit)",
  "memory-disk": "a small tmpfs that fills up",
  image: "power cuts on a loop-mounted ext4 image",
  namespaces: "silent packet loss in network namespaces",
};

/** Tries each capability once in the empty directory `scratch`. */
export function examine(scratch: string): readonly Finding[] {
  const isLinux = process.platform === "linux";
  const isRoot = process.getuid?.() === 0;
  const attempts: Readonly<Record<Ability, () => void>> = {
    signals: () => refuse(process.platform === "win32", "POSIX signals are not available"),
    links: () => refuse(!canTellDiallers(), "/proc/net/tcp or /proc/self/fd is missing"),
    descriptors: () => {
      command("prlimit", "--version");
    },
    "memory-disk": () => {
      refuse(!isLinux || !isRoot, "mounting needs root, on Linux");
      tried(scratch, "tmpfs", (path, undoing) => mountMemory(path, 4 << 20, undoing));
    },
    image: () => {
      refuse(!isLinux || !isRoot, "mounting needs root, on Linux");
      tried(scratch, "image", (path, undoing) => mountImage(path, 16 << 20, undoing).cutPower());
    },
    namespaces: () => {
      refuse(!isLinux || !isRoot, "namespaces need root, on Linux");
      tried(scratch, "net", (_path, undoing) => {
        const hub = openHub(`ew-doctor-${process.pid}`, undoing);
        hub.addNode(1);
        command("nsenter", "--version");
      });
    },
  };
  return (Object.keys(attempts) as Ability[]).map((ability) => ({
    ability,
    means: means[ability],
    why: whyNot(attempts[ability]),
  }));
}

export function describeFindings(findings: readonly Finding[]): string {
  return findings
    .map(({ ability, means: what, why }) => {
      const verdict = why === undefined ? "yes" : `SKIPPED: ${why}`;
      return `  ${ability.padEnd(12)} ${what}: ${verdict}\n`;
    })
    .join("");
}

function refuse(isMissing: boolean, why: string): void {
  if (isMissing) throw new Error(why);
}

function tried(
  scratch: string,
  name: string,
  attempt: (path: string, undoing: Undoing) => unknown,
): void {
  const undoing = new Undoing();
  try {
    const path = join(scratch, `doctor-${name}`);
    mkdirSync(path, { recursive: true });
    attempt(path, undoing);
  } finally {
    undoing.all();
  }
}
