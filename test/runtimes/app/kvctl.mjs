/**
 * `node kvctl.mjs RUNTIME [FLAGS]` runs kvctl on the given runtime. It checks certificates, a TLS
 * cluster shared with Node, the directory lock between the two runtimes, and crash recovery.
 */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { inTemporaryDirectory } from "./scenarios.cjs";

const script = join(import.meta.dirname, "node_modules/everwrite/dist/bin/kvctl.js");
const runtime = process.argv.slice(2);
const node = [process.execPath];
const tlsFlags = (name) =>
  `--tls-ca certs/ca.crt --tls-cert certs/${name}.crt --tls-key certs/${name}.key`;
const serveCommand = (data, address = "127.0.0.1:0") =>
  `serve --data ${data} --listen ${address} ${tlsFlags("node")}`;

const servers = [];
process.on("SIGTERM", () => process.exit(1));
process.on("exit", () => {
  for (const server of servers) server.kill("SIGKILL");
});

await inTemporaryDirectory(async (cwd) => {
  function kvctl([program, ...flags], command, input = "") {
    const options = { cwd, input, encoding: "utf8", timeout: 60_000 };
    const result = spawnSync(program, [...flags, script, ...command.split(" ")], options);
    assert.equal(result.status, 0, `kvctl ${command}: ${result.stderr}`);
    return result.stdout.trim();
  }

  function serve([program, ...flags], command) {
    const server = spawn(program, [...flags, script, ...command.split(" ")], { cwd });
    servers.push(server);
    const closed = once(server, "close");
    const stop = (signal) => {
      server.kill(signal);
      return closed;
    };
    return new Promise((resolve, reject) => {
      let output = "";
      const onData = (chunk) => {
        output += chunk;
        const address = /is ready at (\S+:\d+)/.exec(output)?.[1];
        if (address !== undefined) resolve({ address, stop });
      };
      server.stdout.on("data", onData);
      server.stderr.on("data", onData);
      server.on("close", () => reject(new Error(output)));
    });
  }

  for (const command of ["create-ca", "create-node 127.0.0.1", "create-client app --role admin"]) {
    kvctl(runtime, `cert ${command} --dir certs`);
  }
  const first = await serve(runtime, serveCommand("first"));
  const endpoint = `--endpoints ${first.address}`;
  const client = `${endpoint} ${tlsFlags("client.app")}`;
  const value = "value".repeat(50_000);
  kvctl(runtime, `put key --file - ${client}`, value);
  assert.throws(() => kvctl(runtime, `get key ${endpoint} --tls-ca certs/ca.crt`), /token|certif/);

  // The node must reject a client certificate from another CA, and the client an untrusted node.
  kvctl(node, "cert create-ca --dir certs/other");
  kvctl(node, "cert create-client app --role admin --dir certs/other");
  const untrusted = [
    `${endpoint} ${tlsFlags("other/client.app")}`,
    client.replace("ca.crt", "other/ca.crt"),
  ];
  for (const flags of untrusted) assert.throws(() => kvctl(runtime, `get key ${flags}`), /certif/);

  await first.stop("SIGKILL");
  const restarted = await serve(runtime, serveCommand("first", first.address));
  const second = await serve(node, `${serveCommand("second")} --join ${first.address}`);
  await assert.rejects(serve(node, serveCommand("first")), /locked|in use/i);
  for (const data of ["first", "second"]) {
    await assert.rejects(serve(runtime, serveCommand(data)), /locked|in use/i);
  }
  kvctl(runtime, `put replicated value --w 2 ${client}`);
  assert.ok(kvctl(runtime, `get key ${client}`) === value, "the value changed after the restart");
  for (const { stop } of [restarted, second]) assert.deepEqual(await stop("SIGTERM"), [0, null]);
});
