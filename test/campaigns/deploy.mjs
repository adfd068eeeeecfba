/**
 * Runs the command lines of examples/deploy without a container engine. Each node is PID 1 in its
 * own network, mount and PID namespaces, and resolves names from a private hosts file only.
 * Needs Linux, root, iproute2 and curl. Usage: npm run campaign -- deploy-check
 * [compose|statefulset|systemd]
 */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { TestProcess } from "../support/kvctl-process.mjs";
import { deployments } from "./deploy-files.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));
const userId = 1000;
const waitMsMax = 120_000;

const run = (program, ...args) => execFileSync(program, args, { encoding: "utf8", stdio: "pipe" });
const ip = (line) => run("ip", ...line.split(" "));

/** Mounts a node's files and drops privileges. Arguments: directory, volume, two mount points. */
const enterScript = `set -e
mount --bind "$1/etc" /etc
mount -t tmpfs tmpfs /var/lib
mkdir -p "$3" "$4"
mount --bind "$2" "$3"
mount --bind "$1/certs" "$4"
shift 4
exec setpriv --reuid ${userId} --regid ${userId} --clear-groups "$@"`;

/** Creates the bridge, and makes node and kvctl available to the unprivileged user. */
function prepareHost() {
  run("mount", "-t", "tmpfs", "tmpfs", "/run");
  for (const path of ["/run/bin", "/run/package"]) fs.mkdirSync(path);
  fs.writeFileSync("/run/bin/node", "");
  run("mount", "--bind", process.execPath, "/run/bin/node");
  run("mount", "--bind", root, "/run/package");
  const script = '#!/bin/sh\nexec node /run/package/dist/bin/kvctl.js "$@"\n';
  fs.writeFileSync("/run/bin/kvctl", script, { mode: 0o755 });
  ip("link add hub up type bridge");
}

class Machine {
  static #count = 0;

  constructor(spec, directory) {
    this.spec = spec;
    this.directory = directory;
    this.replaceVolume();
    this.replaceNetwork();
  }

  replaceVolume() {
    this.volume = fs.mkdtempSync(join(this.directory, "volume-"));
    fs.chownSync(this.volume, userId, userId);
  }

  /** Gives the machine a new namespace and IP address, like a rescheduled pod. */
  replaceNetwork() {
    const number = ++Machine.#count;
    const name = `node${number}`;
    this.namespace = name;
    this.ip = `10.123.0.${number}`;
    ip(`netns add ${name}`);
    ip(`link add ${name} type veth peer name eth0 netns ${name}`);
    ip(`link set ${name} master hub up`);
    ip(`-n ${name} addr add ${this.ip}/24 dev eth0`);
    for (const device of ["lo", "eth0"]) ip(`-n ${name} link set ${device} up`);
  }

  #spawnArguments(command) {
    const { env, volumePath, secretsPath } = this.spec;
    const unshare = ["unshare", "--pid", "--fork", "--mount-proc", "sh", "-c", enterScript, "sh"];
    const mounts = [this.directory, this.volume, volumePath, secretsPath];
    return [
      "nsenter",
      [`--net=/run/netns/${this.namespace}`, ...unshare, ...mounts, ...command],
      { cwd: "/", encoding: "utf8", env: { ...env, PATH: "/run/bin:/usr/bin:/bin" } },
    ];
  }

  exec(command) {
    return spawnSync(...this.#spawnArguments(command));
  }

  kvctl(...args) {
    const { host, secretsPath } = this.spec;
    const files = { ca: "ca.crt", cert: "client.admin.crt", key: "client.admin.key" };
    const tls = Object.entries(files).flatMap(([flag, file]) => [
      `--tls-${flag}`,
      join(secretsPath, file),
    ]);
    const { status, stdout, stderr } = this.exec(["kvctl", "-e", `${host}:7400`, ...tls, ...args]);
    assert.equal(status, 0, stdout + stderr);
    return stdout.trim();
  }

  start() {
    const [program, args, options] = this.#spawnArguments(this.spec.command);
    this.node = new TestProcess([program, ...args], options);
  }

  async stop() {
    const { child } = this.node;
    // unshare does not forward signals, so signal its only child.
    process.kill(Number.parseInt(run("ps", "-o", "pid=", "--ppid", String(child.pid)), 10));
    const [code] = await once(child, "exit", { signal: AbortSignal.timeout(waitMsMax) });
    assert.equal(code, 0, this.node.output);
  }
}

function createCertificates(directory, hosts) {
  const cert = (...args) =>
    run(process.execPath, join(root, "dist/bin/kvctl.js"), "cert", ...args, "--dir", directory);
  cert("create-ca");
  cert("create-node", hosts.join());
  cert("create-client", "admin", "--role", "admin");
  run("chgrp", "-R", String(userId), directory);
  run("chmod", "-R", "ug=rX,o=", directory);
}

async function check(name, directory) {
  const specs = deployments[name]();
  fs.mkdirSync(join(directory, "etc"), { recursive: true });
  fs.writeFileSync(join(directory, "etc/nsswitch.conf"), "hosts: files\n");
  createCertificates(
    join(directory, "certs"),
    specs.map(({ host }) => host),
  );
  const publishNames = (listed) => {
    const lines = listed.map((machine) => `${machine.ip} ${machine.spec.host}\n`);
    fs.writeFileSync(join(directory, "etc/hosts"), lines.join(""));
  };
  const machines = specs.map((spec) => new Machine(spec, directory));
  const [first, second, third] = machines;

  publishNames([second, third]);
  for (const machine of machines) machine.start();
  for (const machine of machines) await machine.node.prints("bootstrap.waiting");
  for (const probe of third.spec.liveness) assert.equal(third.exec(probe).status, 0);
  assert.notEqual(third.exec(third.spec.readiness).status, 0);
  console.log(`${name}: not ready while a name does not resolve`);

  publishNames(machines);
  for (const machine of machines) await machine.node.prints("is ready");
  assert.equal(third.exec(third.spec.readiness).status, 0);
  assert.equal(machines.filter(({ node }) => node.output.includes("cluster.founded")).length, 1);
  third.kvctl("put", "greeting", "hello");
  console.log(`${name}: formed one cluster`);

  await Promise.all([first.stop(), second.stop()]);
  first.replaceVolume();
  for (const machine of [first, second]) machine.replaceNetwork();
  publishNames(machines);
  for (const machine of [first, second]) machine.start();
  await second.node.prints("node 2 is ready");
  await first.node.prints(" is ready at ");
  // A retried join can skip an ID.
  assert.ok(Number(/node (\d+) is ready/.exec(first.node.output)[1]) > 3);
  third.kvctl("status", "--wait", "2m");
  assert.equal(first.kvctl("get", "greeting"), "hello");
  await Promise.all(machines.map((machine) => machine.stop()));
  console.log(`${name}: a wiped node and a restarted node returned on new IP addresses`);
}

const args = process.argv.slice(2);
if (args[0] === "--isolated" && process.pid === 1) {
  const [, directory, ...names] = args;
  process.umask(0o022);
  prepareHost();
  for (const name of names) await check(name, join(directory, name));
} else {
  const known = Object.keys(deployments);
  for (const name of args) assert(known.includes(name), `expected one of ${known}, got ${name}`);
  // Run again in new namespaces. The kernel removes their processes, mounts and links on exit.
  const directory = fs.mkdtempSync(join(tmpdir(), "everwrite-deploy-"));
  const flags = ["--net", "--pid", "--kill-child", "--mount-proc"];
  const self = [process.execPath, fileURLToPath(import.meta.url), "--isolated", directory];
  const names = args.length > 0 ? args : known;
  const { status, error } = spawnSync("unshare", [...flags, ...self, ...names], {
    stdio: "inherit",
  });
  fs.rmSync(directory, { recursive: true, force: true });
  if (error) throw error;
  process.exitCode = status ?? 1;
}
