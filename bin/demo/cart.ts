/**
 * demo --cart: two devices patch one cart on opposite sides of a partition, and both changes
 * survive. The same changes to a list, merged by union as in the Dynamo paper, undo the removal.
 */
import type { Invocation } from "../cli/command.ts";
import { exitCodes } from "../cli/exit.ts";
import { makeTempDirectory } from "../cli/files.ts";
import { type Devices, isMerged, runSplitCart } from "./split-cart.ts";

export async function cartDemo({ output }: Invocation): Promise<number> {
  const scratch = makeTempDirectory();
  // Unlike a finally block, this listener also runs when Ctrl-C calls process.exit.
  process.on("exit", scratch.remove);
  let union: readonly string[] = [];
  const result = await runSplitCart(scratch.path, async (devices) => {
    union = await changeList(devices);
  });
  const { during, after } = result;
  const text = `\
A cart holds a book and two pens. The network splits its five nodes into three and two.

  phone,  on nodes 1,2,3:  patch {"pen":null}  reads ${JSON.stringify(during.phone)}
  laptop, on nodes 4,5:    patch {"lamp":1}    reads ${JSON.stringify(during.laptop)}

After the heal, with no merge code:

  phone   reads ${JSON.stringify(after.phone)}
  laptop  reads ${JSON.stringify(after.laptop)}

The same changes to a list, merged by union, restore the removed pen: ${union.join(", ")}
`;
  // The field names of a patched object are an observed-remove set.
  await output.result({ ...result, union, orSet: Object.keys(after.phone) }, text);
  return isMerged(result) && union.includes("pen") ? exitCodes.ok : exitCodes.failure;
}

/** Both puts have the same context, so they are concurrent without a partition. */
async function changeList({ phone, laptop }: Devices): Promise<readonly string[]> {
  const { context } = await phone.put("list", ["book", "pen"]);
  await phone.put("list", ["book"], { context, w: 3 });
  await laptop.put("list", ["book", "pen", "lamp"], { context, w: 3 });
  return (await phone.get("list", { resolve: "union" })).value as readonly string[];
}
