/** Checks that the mocks of preload.cjs are in effect, so that the campaign cannot pass without them. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { closeSync, existsSync, openSync, writeFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Worker } from "node:worker_threads";

assert.equal(process.platform, "darwin");
assert.equal(existsSync("/proc/self"), false);
writeFileSync(join(tmpdir(), "Name"), "content");
assert.equal(await readFile(join(tmpdir(), "nAME"), "utf8"), "content");

const openExclusively = () => openSync(tmpdir(), 0x24);
const descriptor = openExclusively();
assert.throws(openExclusively, { code: "EAGAIN" });
closeSync(descriptor);
closeSync(openExclusively());

const server = createServer().listen(0, "127.0.0.2");
await assert.rejects(once(server, "listening"), { code: "EADDRNOTAVAIL" });

const script = "require('node:worker_threads').parentPort.postMessage(process.platform)";
const worker = new Worker(script, { eval: true, env: {}, execArgv: [] });
assert.deepEqual(await once(worker, "message"), ["darwin"]);
