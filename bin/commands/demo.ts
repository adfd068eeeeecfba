/** demo: the cluster's story, with --embedded that of the engine, with --cart that of a cart. */

import type { CommandSpec, Invocation } from "../lib/command.ts";

export const demoCommand: CommandSpec = {
  name: "demo",
  summary: "a cluster of three processes loses one, goes on, and agrees again",
  options: [
    ["--nodes <n>", "how many nodes (default 3)"],
    ["--records <n>", "how many records to import (default 171,075)"],
    ["--keep", "leave the directories of the nodes where they are"],
    ["--cart", "show what siblings are for: a shopping cart on two devices"],
    ["--embedded", "show the embedded database instead: load, kill, compare"],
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
  if (invocation.options["embedded"] === true) {
    return (await import("../demo/embedded.ts")).embeddedDemo(invocation);
  }
  if (invocation.options["cart"] === true)
    return (await import("../demo/cart.ts")).cartDemo(invocation);
  return (await import("../demo/cluster/cluster-demo.ts")).clusterDemo(invocation);
}
