/**
 * Follows the README: installs the packed package in an application, starts `kvctl dev`, and runs
 * the programs. `fetch` and ioredis send the requests of curl and redis-cli, which Wine lacks.
 */
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Redis } from "ioredis";
import { spawnKvctl } from "../../support/kvctl-process.mjs";

const app = mkdtempSync(join(tmpdir(), "everwrite-app-"));
process.on("exit", () => rmSync(app, { recursive: true, force: true, maxRetries: 3 }));

run(`npm pack --silent --pack-destination "${app}"`, ".");
const [archive] = readdirSync(app);
run("npm init -y && npm pkg set type=module");
run(`npm install --prefer-offline --no-audit --no-fund ./${archive}`);
// With --no, npx never downloads a package of that name.
assert.equal(archive, `everwrite-${run("npx --no -- kvctl --version").trim()}.tgz`);

const kvctl = join(app, "node_modules/everwrite/dist/bin/kvctl.js");
const flags = ["--json", "--port", "0", "--redis-port", "0", "--data", join(app, "Zoë's cluster")];
const dev = spawnKvctl(["dev", ...flags], { kvctl });
try {
  await dev.prints('"ready":true');
  const { endpoints, redisUrls } = JSON.parse(dev.stdout);
  await checkHttp(endpoints);
  await checkRedis(redisUrls);
  checkPrograms(endpoints);
} finally {
  await dev.end();
}

function run(command, cwd = app) {
  console.log(command);
  return execSync(command, { cwd, encoding: "utf8" });
}

async function checkHttp(endpoints) {
  const [first, second] = endpoints.map((address) => `http://${address}/v1/kv/greeting`);
  await fetch(first, { method: "PUT", body: "hello" });
  assert.equal(await (await fetch(second)).text(), "hello");
}

async function checkRedis(urls) {
  const clients = urls.map((url) => new Redis(url));
  await clients[0].incr("visits");
  assert.equal(await clients[1].get("visits"), "1");
  for (const client of clients) client.disconnect();
}

function checkPrograms(endpoints) {
  for (const source of readFileSync("README.md", "utf8").match(/(?<=^```ts\n).*?(?=^```)/gms)) {
    const program = source.replace(/127\.0\.0\.1:740(\d)/g, (_, index) => endpoints[index]);
    writeFileSync(join(app, "app.ts"), program);
    assert.deepEqual(run("node app.ts").match(/.+/g), source.match(/(?<=\/\/ => ).+/g));
  }
}
