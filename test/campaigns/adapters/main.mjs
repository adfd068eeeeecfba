/**
 * Runs Keyv's test suite, Keyv 5, Keyv 6 and unstorage against the built adapters. It also type-checks
 * the adapters against those libraries, and runs the examples of docs/adapters.md. It has no flags.
 */
import { execFileSync, spawnSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

/** The version to install under each package name. */
const dependencies = {
  "@keyv/test-suite": "2.1.2",
  "cache-manager": "7",
  got: "14",
  keyv: "5",
  keyv6: "npm:keyv@6.2.0",
  unstorage: "1",
  vitest: "4",
};

const root = join(import.meta.dirname, "../../..");
const cache = join(root, ".cache/adapters");

/** Installs again only if the list has changed. The suite's sqlite3 is never loaded, so it needs no build. */
function install() {
  const [marker, manifest] = [join(cache, "installed"), JSON.stringify({ dependencies })];
  if (existsSync(marker) && readFileSync(marker, "utf8") === manifest) return;
  mkdirSync(cache, { recursive: true });
  writeFileSync(join(cache, "package.json"), manifest);
  const flags = ["--ignore-scripts", "--legacy-peer-deps", "--no-audit", "--no-fund"];
  execFileSync("npm", ["install", ...flags], { cwd: cache, stdio: "inherit" });
  writeFileSync(marker, manifest);
}

/** Returns the directory of a project that imports Everwrite and the libraries by name. */
function createProject() {
  const project = mkdtempSync(join(tmpdir(), "everwrite-adapters-"));
  process.on("exit", () => rmSync(project, { recursive: true, force: true, maxRetries: 3 }));
  cpSync(join(import.meta.dirname, "project"), project, { recursive: true });
  writeFileSync(join(project, "package.json"), '{ "type": "module" }');
  const link = (name, target) => {
    const path = join(project, "node_modules", name);
    mkdirSync(dirname(path), { recursive: true });
    symlinkSync(target, path, "junction");
  };
  for (const name of Object.keys(dependencies)) link(name, join(cache, "node_modules", name));
  link("@types", join(root, "node_modules/@types"));
  link("everwrite", root);
  return project;
}

/** Runs Node in the project, and prints whether it succeeded with the `expected` lines of output. */
function check(name, args, expected) {
  const stdio = ["ignore", expected ? "pipe" : "inherit", "inherit"];
  const options = { cwd: project, stdio, encoding: "utf8", timeout: 600_000 };
  const { status, stdout } = spawnSync(process.execPath, args, options);
  const isOk = status === 0 && (!expected || stdout === `${expected.join("\n")}\n`);
  console.log(isOk ? `ok ${name}` : `FAILED ${name} ${stdout ?? ""}`);
  if (!isOk) process.exitCode = 1;
}

install();
const project = createProject();
const page = readFileSync(join(root, "docs/adapters.md"), "utf8");
const examples = page.match(/(?<=^```typescript\n).*?(?=^```)/gms);
for (const [index, source] of examples.entries())
  writeFileSync(join(project, `example-${index + 1}.ts`), source);

check("@keyv/test-suite", [
  "node_modules/vitest/vitest.mjs",
  "run",
  "--config",
  "suite.config.mjs",
]);
check("Keyv 5, Keyv 6 and unstorage", ["--test-reporter=spec", "libraries.mjs"]);
const tscFlags =
  "--strict --exactOptionalPropertyTypes --skipLibCheck --types node --target esnext";
const sources = ["types.ts", ...examples.map((_, index) => `example-${index + 1}.ts`)];
const tsc = join(root, "node_modules/typescript/bin/tsc");
check("types", [tsc, ...tscFlags.split(" "), "--module", "nodenext", ...sources]);
for (const [index, source] of examples.entries())
  check(`example ${index + 1}`, [`example-${index + 1}.js`], source.match(/(?<=\/\/ => ).+/g));
