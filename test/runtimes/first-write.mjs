/**
 * `node first-write.mjs DIRECTORY [wait]` opens a directory, writes a key and prints the loaded modules.
 * With `wait`, it then waits until Piscina has loaded.
 */
import { createRequire } from "node:module";
import { open } from "../../dist/src/index.js";

const [directory, mode] = process.argv.slice(2);
const { cache } = createRequire(import.meta.url);
const startedAt = performance.now();
const db = await open(directory);
await db.set("key", 1);
const builtins = process.moduleLoadList.flatMap(
  (name) => /^NativeModule (\w+)$/.exec(name)?.[1] ?? [],
);

// The debugger lists every compiled script, whether it was imported or required.
const { Session } = await import("node:inspector");
const session = new Session();
const scripts = [];
session.connect();
session.on("Debugger.scriptParsed", ({ params }) => scripts.push(params.url));
session.post("Debugger.enable");
session.disconnect();
const elapsedMs = performance.now() - startedAt;
console.log(JSON.stringify({ elapsedMs, builtins, scripts }));

const hasPiscina = () => Object.keys(cache).some((path) => /node_modules.piscina/.test(path));
if (mode === "wait") {
  const { waitFor } = await import("../support/wait-for.mjs");
  await waitFor("Piscina to load", hasPiscina);
}
