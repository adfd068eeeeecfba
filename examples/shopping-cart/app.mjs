/** Changes a shopping cart on both sides of a network partition. It needs no merge code. */
import { startCluster } from "./cluster.mjs";

const key = "cart:ada";
// With quorums of one, a node serves the cart even if it cannot reach the other replica.
const oneReplica = { r: 1, w: 1 };

async function show(label, client, options) {
  console.log(`${label}: ${JSON.stringify((await client.get(key, options)).value)}`);
}

const cluster = await startCluster();
const [phone, laptop] = cluster.clients;
try {
  await phone.patch(key, { book: 1, pen: 2 });

  cluster.partition();
  await phone.patch(key, { pen: null }, oneReplica);
  await laptop.patch(key, { lamp: 1 }, oneReplica);
  await show("phone", phone, { r: 1 }); // => phone: {"book":1}
  await show("laptop", laptop, { r: 1 }); // => laptop: {"book":1,"lamp":1,"pen":2}
  await cluster.heal();
  await show("healed", phone); // => healed: {"book":1,"lamp":1}

  // A checkout deletes the items that it saw, so an item from the other side stays.
  cluster.partition();
  await phone.delete(key, oneReplica);
  await laptop.patch(key, { mug: 3 }, oneReplica);
  await cluster.heal();
  await show("after checkout", phone); // => after checkout: {"mug":3}
} finally {
  await cluster.close();
}
