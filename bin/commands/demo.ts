/** demo: runs the cluster, embedded (--embedded) or shopping cart (--cart) demo. */

import type { CommandSpec, Invocation } from "../cli/command.ts";

export const demoCommand: CommandSpec = {
  name: "demo",
  summary: "kill nodes under load, split a cluster and verify the recovery",
  options: [
    ["--nodes <n>", "number of nodes (default 3)"],
    ["--records <n>", "number of records to import (default 171,075)"],
    ["--keep", "keep the data directories after the demo"],
    ["--cart", "run only the partition: two devices edit one shopping cart"],
    ["--embedded", "run the embedded database demo: import, crash, verify"],
  ],
  examples: [
    "kvctl demo",
    "kvctl demo --nodes 5 --keep",
    "kvctl demo --cart",
    "kvctl demo --embedded",
  ],
  run: demo,
};

async function demo(invocation: Invocation): Promise<number> {
  const { embedded, cart } = invocation.options;
  if (embedded) return (await import("../demo/embedded.ts")).embeddedDemo(invocation);
  if (cart) return (await import("../demo/cart.ts")).cartDemo(invocation);
  return (await import("../demo/cluster/cluster-demo.ts")).clusterDemo(invocation);
}
