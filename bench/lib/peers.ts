/**
 * Installs peers (the databases that Everwrite is compared with) and measurement tools on demand.
 * Peers include native add-ons, so bench/package.json pins them separately from Everwrite's
 * dependencies. In a git checkout, the packages go into bench/. Otherwise they go into the user's
 * cache directory, because Everwrite's own directory may be read-only. `--peers-dir` overrides both
 * locations.
 */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { homedir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { npmCommand } from "../../src/process/child-processes.ts";

interface PackageJson {
  readonly private?: boolean;
  readonly version?: string;
  readonly dependencies?: Readonly<Record<string, string>>;
}

const installMinutesMax = 15;
/** Retry only once: with npm's defaults, an offline machine waits for minutes. */
const retryFlags = ["--fetch-retries=1", "--fetch-retry-mintimeout=1000", "--prefer-offline"];

/** Relative URL of bench/. This module runs from a bundle in dist/, or from source in tests. */
const benchUrl = import.meta.url.endsWith(".ts") ? "../" : "../../bench/";
const benchDirectory = fileURLToPath(new URL(benchUrl, import.meta.url));
const isCheckout = existsSync(join(benchDirectory, "run.ts"));
/** Environment variable that passes the package installation directory to child processes. */
const directoryVariable = "EVERWRITE_BENCH_PEERS";

export function usePeersDirectory(path: string): void {
  process.env[directoryVariable] = resolve(path);
}

/** Imports a package that the benchmark installed. Rejects if it is missing or fails to load. */
export async function loadPeer<T>(name: string): Promise<T> {
  return (await import(peerUrl(name))) as T;
}

export function peerUrl(name: string): string {
  const require = createRequire(join(peersDirectory(), "package.json"));
  return pathToFileURL(require.resolve(name)).href;
}

/** Installs missing packages. Returns the reason for each failure, by package name. */
export function installPeers(
  names: readonly string[],
  log: (line: string) => void,
): ReadonlyMap<string, string> {
  const failures = new Map<string, string>();
  if (names.every((name) => canLoad(name))) return failures;
  const directory = peersDirectory();
  let npmError = "";
  if (!names.every((name) => isInstalled(name))) {
    addDependencies(directory, names);
    log(`installing ${names.join(", ")} into ${join(directory, "node_modules")}`);
    // Skip install scripts here. Each package is built separately below, so that one failed build
    // does not affect the others.
    const installFlags = ["--ignore-scripts", "--no-package-lock", "--no-audit", "--no-fund"];
    npmError = runNpm(["install", ...installFlags, ...retryFlags]);
  }
  for (const name of names) {
    if (canLoad(name)) continue;
    if (isInstalled(name)) {
      log(`fetching or building the binary of ${name}`);
      npmError = runNpm(["rebuild", name, ...retryFlags]);
      if (canLoad(name)) continue;
    }
    failures.set(name, `cannot be installed here: ${npmError || "the package fails to load"}`);
  }
  return failures;
}

/**
 * Installs the measurement packages into `peersDirectory()`, or throws. Does nothing in a git
 * checkout, where they are dev dependencies. Ignores copies in the node_modules of the user's
 * project, because their versions may differ.
 */
export function installTools(names: readonly string[], log: (line: string) => void): void {
  if (isCheckout) return;
  for (const [name, reason] of installPeers(names, log)) {
    throw new Error(
      `the benchmark needs the package ${name}, which ${reason}; ` +
        "retry with network access, or set --peers-dir to a directory that has it",
    );
  }
}

export function loadTool<T>(name: string, importFromCheckout: () => Promise<T>): Promise<T> {
  return isCheckout ? importFromCheckout() : loadPeer<T>(name);
}

/** Returns the directory in which the benchmark installs other databases and measurement tools. */
function peersDirectory(): string {
  const chosen = process.env[directoryVariable];
  if (chosen !== undefined && chosen !== "") return chosen;
  if (isCheckout) return benchDirectory;
  const { version = "0" } = readPackageJson(join(benchDirectory, ".."));
  // Use one directory per Everwrite release and Node ABI. Each release pins its own package
  // versions, and native add-ons work only with the ABI that they were built for.
  return join(cacheDirectory(), "everwrite", `bench-${version}-node${process.versions.modules}`);
}

function cacheDirectory(): string {
  if (process.platform === "darwin") return join(homedir(), "Library", "Caches");
  const chosen = process.env[process.platform === "win32" ? "LOCALAPPDATA" : "XDG_CACHE_HOME"];
  return chosen === undefined || chosen === "" ? join(homedir(), ".cache") : chosen;
}

/** Adds the pinned packages to the directory's package.json, keeping existing dependencies. */
function addDependencies(directory: string, names: readonly string[]): void {
  if (directory === benchDirectory) return;
  const { dependencies: pins = {} } = readPackageJson(benchDirectory);
  const wanted = Object.entries(pins).filter(([name]) => names.includes(name));
  try {
    mkdirSync(directory, { recursive: true });
    const path = join(directory, "package.json");
    const fresh: PackageJson = { private: true };
    const present = existsSync(path) ? readPackageJson(directory) : fresh;
    const dependencies = { ...present.dependencies, ...Object.fromEntries(wanted) };
    writeFileSync(path, `${JSON.stringify({ ...present, dependencies }, null, 2)}\n`);
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    throw new Error(`${reason}; set --peers-dir to a writable directory`);
  }
}

function readPackageJson(directory: string): PackageJson {
  return JSON.parse(readFileSync(join(directory, "package.json"), "utf8")) as PackageJson;
}

/** Runs npm in the package installation directory. Returns an error line, or "" on success. */
function runNpm(args: readonly string[]): string {
  const npm = npmCommand([...args, "--prefix", peersDirectory()]);
  const run = spawnSync(npm.command, npm.args, {
    encoding: "utf8",
    cwd: peersDirectory(),
    env: { ...process.env, ...localHeadersEnv() },
    shell: npm.shell,
    timeout: installMinutesMax * 60_000,
  });
  if (run.status === 0) return "";
  const lines = (run.stderr || String(run.error)).split("\n").filter((line) => /\S/.test(line));
  const errors = lines.filter((line) => line.startsWith("npm error"));
  return (errors[0] ?? lines.at(-1) ?? "npm failed").slice(0, 160);
}

/** Points node-gyp at the local Node headers, if present, to avoid downloading them. */
function localHeadersEnv(): Record<string, string> {
  const prefix = dirname(dirname(process.execPath));
  const present = existsSync(join(prefix, "include", "node", "node.h"));
  return present && !process.env["npm_config_nodedir"] ? { npm_config_nodedir: prefix } : {};
}

function isInstalled(name: string): boolean {
  return existsSync(join(peersDirectory(), "node_modules", name, "package.json"));
}

/** Tests whether a package loads. Uses a child process, because a broken add-on can crash Node. */
function canLoad(name: string): boolean {
  if (!isInstalled(name)) return false;
  const probe =
    name === "better-sqlite3"
      ? 'new (require("better-sqlite3"))(":memory:")'
      : `require(${JSON.stringify(name)})`;
  const run = spawnSync(process.execPath, ["-e", probe], { cwd: peersDirectory() });
  return run.status === 0;
}
