/** demo: the cluster's story, with --embedded that of the engine, with --cart that of a cart. */
import type { Invocation } from "../lib/command.ts";

export async function demo(invocation: Invocation): Promise<number> {
  if (invocation.options["embedded"] === true) {
    return (await import("../demo/embedded.ts")).embeddedDemo(invocation);
  }
  if (invocation.options["cart"] === true) return (await import("../demo/cart.ts")).cartDemo(invocation);
  return (await import("../demo/cluster/cluster-demo.ts")).clusterDemo(invocation);
}
