/** Runs `kvctl serve --bootstrap-expect` as real processes that share one command line. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { connect } from "../../src/client/client.ts";
import { freePorts } from "../compat/ports.mjs";
import { NodeFixture } from "../server/node-fixture.ts";
import { kvctlPath } from "./run-kvctl.ts";

const eventually = { timeout: 60_000 };

async function stop(child: ChildProcess, signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
  if (child.kill(signal)) await once(child, "exit");
}

test("one command line covers bootstrap, crashes, a wiped founder and a fourth node", async () => {
  const fixture = new NodeFixture();
  const children: ChildProcess[] = [];
  onTestFinished(async () => {
    await Promise.all(children.map((child) => stop(child)));
    await fixture.close();
  });
  const addresses = (await freePorts(4)).sort().map((port: number) => `127.0.0.1:${port}`);
  const shared = ["--bootstrap-expect", "3", "--join", addresses.slice(0, 3).join()];
  let allOutput = "";
  const start = (index: number) => {
    const address = addresses[index] ?? "";
    const args = ["serve", "--data", fixture.path(`n${index}`), "--listen", address, ...shared];
    const env = { ...process.env, EVERWRITE_PARTITIONS: "16" };
    const child = spawn(process.execPath, [kvctlPath, ...args], { env });
    children.push(child);
    let output = "";
    for (const stream of [child.stdout, child.stderr]) {
      stream.on("data", (bytes) => {
        output += bytes;
        allOutput += bytes;
      });
    }
    return {
      child,
      address,
      prints: (text: string) => expect.poll(() => output, eventually).toContain(text),
      probe: async (path: string) => (await fetch(`http://${address}${path}`)).status,
    };
  };

  let [b, c] = [start(1), start(2)];
  await Promise.all([b, c].map((node) => node.prints("every seed must answer")));
  expect([await b.probe("/livez"), await b.probe("/readyz")]).toEqual([200, 503]);
  await Promise.all([stop(b.child, "SIGTERM"), stop(c.child)]);
  expect(b.child.exitCode).toBe(0);

  let a = start(0);
  [b, c] = [start(1), start(2)];
  await Promise.all([a, b, c].map((node, i) => node.prints(`node ${i + 1} is ready`)));
  for (const node of [a, b, c]) expect(await node.probe("/readyz")).toBe(200);
  const writer = await connect(a.address);
  await writer.put("key", "value", { w: 3 }).finally(() => writer.close());

  await Promise.all([a, b, c].map(({ child }) => stop(child)));
  rmSync(fixture.path("n0"), { recursive: true });
  a = start(0);
  await a.prints("every seed must answer");
  await start(1).prints("node 2 is ready");
  expect(await a.probe("/readyz")).toBe(503);
  start(2);
  await a.prints("node 4 is ready");
  await start(3).prints("node 5 is ready");

  const reader = await connect(a.address, { valueEncoding: "utf8" });
  expect((await reader.get("key").finally(() => reader.close())).values).toEqual(["value"]);
  expect(allOutput.match(/cluster\.founded/g)).toHaveLength(1);
}, 180_000);
