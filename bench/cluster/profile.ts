/**
 * Breaks a `.cpuprofile` down by component, using the source file of each sample's top frame.
 * Covers the main thread only and excludes idle time. Flush and compaction threads are not
 * included.
 */
import { readFileSync } from "node:fs";

export type ProcessRole = "client" | "coordinator" | "replica";

interface CallFrame {
  readonly functionName: string;
  readonly url: string;
  /** Zero-based line number of the function in the file at `url`. */
  readonly lineNumber?: number;
}

interface Profile {
  readonly nodes: readonly { readonly id: number; readonly callFrame: CallFrame }[];
  readonly samples: readonly number[];
  readonly timeDeltas: readonly number[];
}

/** Maps source paths to component names. The first matching pattern wins. */
const components: readonly (readonly [part: string, pattern: RegExp])[] = [
  ["ws", /node_modules\/ws\//],
  ["codec", /\/src\/core\/protocol\//],
  ["protocol", /\/src\/core\//],
  ["store", /\/src\/store\//],
  ["engine", /\/native-free-engine\//],
  ["runtime", /\/src\/(server|transport)\//],
  ["client", /\/src\/client\//],
  ["benchmark", /\/bench\//],
  ["sockets and streams of Node", /^node:(net|internal\/(stream|streams|js_stream)|stream)/],
  ["the rest of Node", /^node:/],
];

export function readCpuBreakdown(path: string): ReadonlyMap<string, number> {
  const profile = JSON.parse(readFileSync(path, "utf8")) as Profile;
  const fileCache = new Map<string, readonly string[]>();
  const nodes = profile.nodes.map(({ id, callFrame }) => {
    return { id, callFrame: { ...callFrame, url: resolveSourceFile(callFrame, fileCache) } };
  });
  return cpuSharesByComponent({ ...profile, nodes });
}

/**
 * Finds the source file of a stack frame in bundled code. The bundler writes each module's path in
 * a comment above the module.
 */
export function resolveSourceFile(
  { url, lineNumber = 0 }: CallFrame,
  fileCache: Map<string, readonly string[]>,
): string {
  if (!/^file:.*\/dist\/[^/]+\/[^/]+\.js$/.test(url) || url.includes("/node_modules/")) return url;
  const lines = fileCache.get(url) ?? readFileSync(new URL(url), "utf8").split("\n");
  fileCache.set(url, lines);
  const path = lines.slice(0, lineNumber + 1).findLast((line) => /^\/\/ \S+\.ts$/.test(line));
  return path === undefined ? url : path.replace("// ", "/");
}

/** Returns each component's fraction of non-idle time, largest first. */
export function cpuSharesByComponent({
  nodes,
  samples,
  timeDeltas,
}: Profile): ReadonlyMap<string, number> {
  const componentByNode = new Map(nodes.map(({ id, callFrame }) => [id, classifyFrame(callFrame)]));
  const times = new Map<string, number>();
  let total = 0;
  for (const [i, id] of samples.entries()) {
    const component = componentByNode.get(id) ?? "other";
    if (component === "idle") continue;
    const time = Math.max(0, timeDeltas[i] ?? 0);
    total += time;
    times.set(component, (times.get(component) ?? 0) + time);
  }
  const shares = [...times].map(([component, time]): [string, number] => [component, time / total]);
  return new Map(shares.sort(([, a], [, b]) => b - a));
}

function classifyFrame({ functionName, url }: CallFrame): string {
  if (functionName === "(idle)" || functionName === "(root)") return "idle";
  if (functionName === "(garbage collector)") return "garbage collector";
  // Frames without a source file are system calls, or native code of V8 and Node.
  if (functionName === "(program)" || url === "") return "native code and system calls";
  return components.find(([, pattern]) => pattern.test(url))?.[0] ?? "other";
}
