/**
 * A temporary two-node cluster that can be partitioned. The nodes reach each other through TCP
 * proxies. Each node has one client that also knows its direct address.
 */
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createConnection, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, startNode } from "everwrite";

const host = "127.0.0.1";

export async function startCluster() {
  const directory = await mkdtemp(join(tmpdir(), "everwrite-cart-"));
  const [nodes, clients, proxies] = [[], [], []];
  const sockets = new Set();
  let partitioned = false;

  for (const name of ["east", "west"]) {
    const reservation = createServer();
    const port = await listen(reservation);
    const proxy = createServer((socket) => {
      if (partitioned) return socket.destroy();
      sockets.add(socket);
      pipeline(socket, createConnection(port, host), socket, () => sockets.delete(socket));
    });
    proxies.push(proxy);
    const addresses = { listen: `${host}:${port}`, advertise: `${host}:${await listen(proxy)}` };
    const settings = { data: join(directory, name), n: 2, partitions: 8, ...addresses };
    reservation.close();
    nodes.push(await startNode({ ...settings, join: nodes.map((node) => node.address) }));
    clients.push(await connect(addresses.listen, { routing: "any", valueEncoding: "json" }));
  }

  function partition() {
    partitioned = true;
    for (const socket of sockets) socket.destroy();
  }
  async function heal() {
    partitioned = false;
    await waitUntilReplicated(clients);
  }
  async function close() {
    await Promise.all([...clients, ...nodes, ...proxies].map((resource) => resource.close()));
    await rm(directory, { recursive: true });
  }

  await waitUntilReplicated(clients);
  return { clients, partition, heal, close };
}

/** Listens on a free port and returns it. */
async function listen(server) {
  await once(server.listen(0, host), "listening");
  return server.address().port;
}

async function waitUntilReplicated(clients) {
  const isReplicated = ({ rootsAgree, underReplicated, transfers, rebuilding }) =>
    rootsAgree && underReplicated + transfers + rebuilding === 0;
  for (const client of clients) {
    while (!isReplicated(await client.admin("status"))) await sleep(100);
  }
}
