/** The process that runs the three nodes of `bench sizing metrics-overhead`. */
import { register } from "node:module";
import { join } from "node:path";
import { startNode } from "../../src/index.ts";
import { serveCalls } from "../lib/child-calls.ts";

export type MetricsCalls = typeof calls;

/** A module hook that makes a node's clock reads and counters depend on `globalThis.isCounting`. */
const countingSwitch = String.raw`
  export async function load(url, context, nextLoad) {
    const loaded = await nextLoad(url, context);
    if (!/\/chunks\/node-[0-9a-f]+\.js$/.test(url)) return loaded;
    let source = String(loaded.source);
    for (const [hook, valueIfOff] of [
      [/stats\[opOf\(command\)\]/, "undefined"],
      [/(?<=receivedAt = )performance\.now\(\)/, "0"],
    ]) {
      if (!hook.test(source)) throw new Error("the build lacks " + hook + "; update metrics-child.ts");
      source = source.replace(hook, "(globalThis.isCounting ? $& : " + valueIfOff + ")");
    }
    return { ...loaded, source };
  }`;

const calls = {
  /** Returns the first node's address. */
  async start(directory: string) {
    // The first `startNode` loads the node's code.
    register(`data:text/javascript,${encodeURIComponent(countingSwitch)}`);
    const settings = { listen: "127.0.0.1:0", durability: "os" } as const;
    const { address } = await startNode({
      ...settings,
      data: join(directory, "1"),
      partitions: 16,
    });
    for (const name of ["2", "3"])
      await startNode({ ...settings, data: join(directory, name), join: [address] });
    return address;
  },

  /** Returns the CPU time so far, in microseconds. */
  async setCounting(isCounting: boolean) {
    Object.assign(globalThis, { isCounting });
    const { user, system } = process.cpuUsage();
    return user + system;
  },
};

serveCalls(calls);
