/** The workloads of `bench cpu` in which all callers increment one consistent key. It has a receipt for each. */
import { type CpuTarget, type CpuWorkload, consistentBucket } from "./workloads.ts";

const httpIncrement = {
  method: "POST",
  path: `/v1/kv/hot-http?bucket=${consistentBucket}`,
  headers: "Content-Type: application/json\r\n",
  body: '{"increment":1}',
};

export const hotKeyWorkloads: readonly CpuWorkload[] = [
  withOwnConnections("hot-key-clients", 64, async (target) => {
    const bucket = (await target.openClient()).bucket(consistentBucket);
    return () => bucket.increment("hot");
  }),
  withOwnConnections("hot-key-http", 1_000, async (target) => {
    const connection = target.openHttp();
    await connection.request(httpIncrement);
    return () => connection.request(httpIncrement);
  }),
];

type Call = () => Promise<unknown>;

function withOwnConnections(
  name: string,
  callers: number,
  open: (target: CpuTarget) => Promise<Call>,
): CpuWorkload {
  const callsOf = new WeakMap<CpuTarget, Call[]>();
  return {
    name: `${name}-${callers}`,
    callers,
    keysPerCall: 1,
    async prepare(target) {
      const calls: Call[] = [];
      while (calls.length < callers) calls.push(await open(target));
      callsOf.set(target, calls);
    },
    operate: (target, caller) => callsOf.get(target)![caller]!(),
  };
}
