/** Runs the node of a `":memory:"` database. */
import { rethrowLoadFailure } from "../../native-free-engine/base/lazy-package.ts";
import type { Transport } from "../client/connection/transport.ts";
import { dialInProcess } from "../transport/pipe.ts";
import type { OpenOptions } from "./api.ts";

export async function openInMemory(
  settings: OpenOptions["node"],
  firstBucket?: string,
): Promise<Transport> {
  const { startLocalNode } = await import("../server/server.ts").catch(rethrowLoadFailure);
  // Unlike `dateNow`, this follows a fake date, so that an application's tests can expire TTLs.
  const wallTime = (): number => globalThis.Date.now();
  // Each partition adds to the time of a start, and this cluster never grows.
  const config = { partitions: 2, ...settings, data: "/memory" };
  const node = await startLocalNode(config, { kind: "memory", wallTime, firstBucket });
  let failure: Error | undefined;
  void node.died.then((error) => {
    failure = error;
  });
  return {
    dial: (options) => dialInProcess(options, node.admitLocalClient()),
    localNode: () => node.inProcessCalls,
    local: {
      prepare: () => (failure === undefined ? Promise.resolve() : Promise.reject(failure)),
      wallTime,
      close: () => node.close(),
    },
  };
}
