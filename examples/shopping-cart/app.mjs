/** Changes a shopping cart on both sides of a network partition, then merges the two versions. */
import { fromSiblings, orSet } from "everwrite";
import { startCluster } from "./cluster.mjs";

const key = "cart:ada";
// With quorums of one, a node serves the cart even if it cannot reach the other replica.
const oneReplica = { r: 1, w: 1 };
const bothReplicas = { r: 2, w: 2 };

/** Applies `orSet.add` or `orSet.remove`. An OR-Set keeps both kinds of change when it merges. */
function change(client, operation, item, quorums) {
  const apply = (values) => orSet.encode(operation(fromSiblings(orSet, values), item));
  return client.update(key, apply, quorums);
}

async function show(label, client, { r }) {
  const { values } = await client.get(key, { r });
  const items = orSet.items(fromSiblings(orSet, values));
  console.log(`${label}: ${items.join(", ")} (versions: ${values.length})`);
}

const cluster = await startCluster();
const [phone, laptop] = cluster.clients;
try {
  await change(phone, orSet.add, "book", bothReplicas);
  await change(phone, orSet.add, "pen", bothReplicas);

  cluster.partition();
  await change(phone, orSet.remove, "pen", oneReplica);
  await change(laptop, orSet.add, "lamp", oneReplica);
  await show("phone", phone, oneReplica); // => phone: book (versions: 1)
  await show("laptop", laptop, oneReplica); // => laptop: book, lamp, pen (versions: 1)

  await cluster.heal();
  await show("healed", phone, bothReplicas); // => healed: book, lamp (versions: 2)

  // The next update replaces both versions with the merged cart.
  await change(phone, orSet.add, "mug", bothReplicas);
  await show("updated", laptop, bothReplicas); // => updated: book, lamp, mug (versions: 1)
} finally {
  await cluster.close();
}
