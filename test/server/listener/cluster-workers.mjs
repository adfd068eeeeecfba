/** Starts nodes in workers of node:cluster on the same ports. Prints the outcomes. */
import cluster from "node:cluster";
import { once } from "node:events";
import { createServer } from "node:net";
import { join } from "node:path";

async function startWorker(name, settings) {
  const config = { data: join(process.argv[2], name), listen: "127.0.0.1:0", n: 1, ...settings };
  const [outcome] = await once(cluster.fork({ CONFIG: JSON.stringify(config) }), "message");
  console.log(`${name}: ${outcome.code ?? "started"}`);
}

if (cluster.isPrimary) {
  // Workers share a port only if they request the same number, so the first one cannot use port 0.
  const probes = [0, 1].map(() => createServer().listen(0, "127.0.0.1"));
  await Promise.all(probes.map((probe) => once(probe, "listening")));
  const [listen, redis] = probes.map((probe) => `127.0.0.1:${probe.address().port}`);
  for (const probe of probes) probe.close();
  await startWorker("first", { listen, redis });
  await startWorker("main", { listen });
  await startWorker("redis", { redis });
  for (const worker of Object.values(cluster.workers)) worker.process.kill();
} else {
  const { startNode } = await import("everwrite");
  const started = startNode(JSON.parse(process.env.CONFIG));
  const { code } = await started.catch((error) => error);
  process.send({ code });
}
