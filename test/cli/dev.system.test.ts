/** Runs `kvctl dev` as a process, on free ports and with a private temporary directory. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, watch } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { expect, onTestFinished, test } from "vitest";
import { connect, type Status } from "../../src/index.ts";
import { kvctl, kvctlInProcess, kvctlPath, scratch } from "./run-kvctl.ts";

function startDev(temp: string, ...args: string[]) {
  const child = spawn(process.execPath, [kvctlPath, "dev", "--json", ...args], {
    env: { ...process.env, TMPDIR: temp },
  });
  const closed = once(child, "close");
  const stdout = createInterface(child.stdout)[Symbol.asyncIterator]();
  const stderr = createInterface(child.stderr)[Symbol.asyncIterator]();
  async function end(signal: NodeJS.Signals) {
    child.kill(signal);
    return (await closed)[0];
  }
  onTestFinished(() => end("SIGKILL"));
  return {
    stdin: child.stdin,
    nextResult: async () => JSON.parse((await stdout.next()).value),
    nextError: async () => JSON.parse((await stderr.next()).value).error,
    end,
  };
}

test("a restarted node receives its hints, and Ctrl-C deletes the temporary data", async () => {
  const temp = scratch();
  const dev = startDev(temp, "--port", "0");
  const { endpoints, consoleUrl } = await dev.nextResult();
  expect(consoleUrl).toBe(`http://${endpoints[0]}/console/`);
  await using client = await connect(endpoints[0], { routing: "any" });
  await client.put("all replicas are ready", "v", { w: 3, strict: true });
  const hints = async () => ((await client.admin("status")) as Status).hintsPending;

  dev.stdin.write("stop 4\nstop 3\n");
  expect(await dev.nextError()).toMatchObject({ code: "USAGE" });
  expect(await dev.nextResult()).toEqual({ id: 3, address: endpoints[2], running: false });
  await client.put("hinted", "v");
  await expect.poll(hints).toBeGreaterThan(0);
  dev.stdin.write("start 3\n");
  expect(await dev.nextResult()).toMatchObject({ id: 3, running: true });
  await expect.poll(hints).toBe(0);

  expect(await dev.end("SIGINT")).toBe(130);
  expect(readdirSync(temp)).toEqual([]);
});

test("--data keeps the values and ports across a restart", async () => {
  const temp = scratch();
  const data = join(temp, "new", "cluster");
  const first = startDev(temp, "--data", data, "--port", "0");
  first.stdin.end();
  const { endpoints } = await first.nextResult();
  await kvctlInProcess(["-e", endpoints[0], "put", "k", "kept"]);
  const moved = await kvctl(["dev", "--data", data, "--port", endpoints[1].split(":")[1]]);
  expect(moved).toMatchObject({ code: 2, stderr: expect.stringContaining("must keep its ports") });
  expect(await first.end("SIGTERM")).toBe(0);

  expect(await startDev(temp, "--data", data).nextResult()).toMatchObject({ endpoints });
  expect((await kvctlInProcess(["-e", endpoints[2], "get", "k"])).stdout).toContain("kept");
});

test.each([
  ["SIGINT", 130],
  ["SIGHUP", 0],
] as const)("%s during startup deletes the temporary data", async (signal, code) => {
  const temp = scratch();
  const watcher = watch(temp);
  const dev = startDev(temp, "--port", "0");
  await once(watcher, "change");
  watcher.close();
  expect(await dev.end(signal)).toBe(code);
  expect(readdirSync(temp)).toEqual([]);
});

test("a busy port is reported before any data is written", async () => {
  await using server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const data = scratch();
  const { code, stderr } = await kvctl(["dev", "--data", data, "--port", String(port)]);
  expect(code).toBe(2);
  expect(stderr).toMatch(new RegExp(`${port}: the port is in use.*\nhint: .*--port`));
  expect(readdirSync(data)).toEqual([]);
});

test.each(["--port=65534", "--port=x", "--data=", "--db=d", "--tls"])("rejects %s", async (arg) => {
  const result = await kvctlInProcess(["dev", "--port=0", arg]);
  expect(result).toMatchObject({ code: 2, stderr: expect.stringContaining("(USAGE)") });
});
