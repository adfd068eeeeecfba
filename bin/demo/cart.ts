/**
 * demo --cart: the shopping cart example from the Dynamo paper. Two devices update one cart
 * concurrently. Merging lists by union resurrects a removed item; an OR-Set does not.
 */
import { join } from "node:path";
import {
  type Bucket,
  connect,
  fromSiblings,
  type OrSet,
  orSet,
  resolvers,
  startNode,
} from "../../src/index.ts";
import type { Invocation } from "../cli/command.ts";
import { exitCodes } from "../cli/exit.ts";
import { makeTempDirectory } from "../cli/files.ts";

const decoder = new TextDecoder();

export async function cartDemo({ output }: Invocation): Promise<number> {
  const scratch = makeTempDirectory();
  const node = await startNode({ data: join(scratch.path, "node"), listen: "127.0.0.1:0", n: 1 });
  try {
    const client = await connect(node.address);
    const union = await unionCart(client.bucket("lists"));
    const set = await orSetCart(client.bucket("sets"));
    await client.close();
    const text =
      "A cart holds a book and a pen. A phone removes the pen while a laptop adds a lamp.\n" +
      "The concurrent writes create two siblings. Merging them gives:\n\n" +
      `  list, merged by union:  ${union.join(", ")}    (the removed pen reappears)\n` +
      `  OR-Set:                 ${set.join(", ")}\n`;
    await output.result({ union, orSet: set }, text);
    const passed = union.includes("pen") && !set.includes("pen") && set.includes("lamp");
    return passed ? exitCodes.ok : exitCodes.failure;
  } finally {
    await node.close();
    scratch.remove();
  }
}

async function unionCart(carts: Bucket): Promise<readonly string[]> {
  const list = (...items: readonly string[]): string => JSON.stringify(items);
  await carts.put("ann", list("book", "pen"));
  const [phone, laptop] = await Promise.all([carts.get("ann"), carts.get("ann")]);
  await carts.put("ann", list("book"), { context: phone.context });
  await carts.put("ann", list("book", "pen", "lamp"), { context: laptop.context });
  const { values, written } = await carts.get("ann");
  const siblings = values.map((value, i) => ({ time: 0, actor: "", ...written[i], value }));
  return JSON.parse(decoder.decode(resolvers.union(siblings)));
}

async function orSetCart(carts: Bucket): Promise<readonly string[]> {
  const mergeCart = (values: readonly Uint8Array[]): OrSet =>
    fromSiblings<OrSet>(orSet, values) ?? orSet.empty;
  await carts.put("ann", orSet.encode(orSet.add(orSet.add(orSet.empty, "book"), "pen")));
  const [phone, laptop] = await Promise.all([carts.get("ann"), carts.get("ann")]);
  const withoutPen = orSet.remove(mergeCart(phone.values), "pen");
  const withLamp = orSet.add(mergeCart(laptop.values), "lamp");
  await carts.put("ann", orSet.encode(withoutPen), { context: phone.context });
  await carts.put("ann", orSet.encode(withLamp), { context: laptop.context });
  await carts.update("ann", (values) => orSet.encode(mergeCart(values)));
  return orSet.items(mergeCart((await carts.get("ann")).values));
}
