/** Runs `kvctl serve --bootstrap-expect` as real processes that share one command line. */
import { rmSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { connect } from "../../src/client/client.ts";
import { freePorts } from "../compat/ports.mjs";
import { NodeFixture } from "../server/node-fixture.ts";
import { spawnKvctl, type TestProcess } from "../support/kvctl-process.mjs";

async function idWhenReady(node: TestProcess): Promise<number> {
  await node.prints(" is ready at ");
  return Number(/node (\d+) is ready/.exec(node.output)![1]);
}

test("one command line covers bootstrap, crashes, a wiped founder and a fourth node", async () => {
  const fixture = new NodeFixture();
  const nodes: TestProcess[] = [];
  onTestFinished(async () => {
    await Promise.all(nodes.map((node) => node.end("SIGKILL")));
    await fixture.close();
  });
  const addresses = (await freePorts(4)).sort().map((port: number) => `127.0.0.1:${port}`);
  const shared = ["--bootstrap-expect", "3", "--join", addresses.slice(0, 3).join()];
  const start = (index: number) => {
    const address = addresses[index] ?? "";
    const args = ["serve", "--data", fixture.path(`n${index}`), "--listen", address, ...shared];
    const node = spawnKvctl(args, { env: { EVERWRITE_PARTITIONS: "16" } });
    nodes.push(node);
    const probe = async (path: string) => (await fetch(`http://${address}${path}`)).status;
    return Object.assign(node, { address, probe });
  };

  let [b, c] = [start(1), start(2)];
  await Promise.all([b, c].map((node) => node.prints("every seed must answer")));
  expect([await b.probe("/livez"), await b.probe("/readyz")]).toEqual([200, 503]);
  expect(await Promise.all([b.end("SIGTERM"), c.end("SIGKILL")])).toEqual([0, null]);

  let a = start(0);
  [b, c] = [start(1), start(2)];
  await Promise.all([a, b, c].map((node, i) => node.prints(`node ${i + 1} is ready`)));
  for (const node of [a, b, c]) expect(await node.probe("/readyz")).toBe(200);
  const writer = await connect(a.address);
  await writer.put("key", "value", { w: 3 }).finally(() => writer.close());

  await Promise.all([a, b, c].map((node) => node.end("SIGKILL")));
  rmSync(fixture.path("n0"), { recursive: true });
  a = start(0);
  await a.prints("every seed must answer");
  await start(1).prints("node 2 is ready");
  expect(await a.probe("/readyz")).toBe(503);
  start(2);
  // A join that failed without a voter quorum can commit later. Its retry then takes the next ID.
  const id = await idWhenReady(a);
  expect(id).toBeGreaterThan(3);
  const ids = [2, 3, id, await idWhenReady(start(3))];

  const reader = await connect(a.address, { valueEncoding: "utf8" });
  onTestFinished(() => reader.close());
  expect((await reader.get("key")).values).toEqual(["value"]);
  await expect
    .poll(async () => (await reader.admin("status")).nodes.map((node) => node.id))
    .toEqual(ids);
  expect(nodes.flatMap(({ output }) => output.match(/cluster\.founded/g) ?? [])).toHaveLength(1);
});
