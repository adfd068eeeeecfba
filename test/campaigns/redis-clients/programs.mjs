/**
 * Installs the Redis libraries of each language. PHP and Ruby come from Debian's packages, and the
 * other libraries go into `.cache/` or the package manager's own cache.
 */
import { execFileSync, spawnSync } from "node:child_process";
import { copyFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const npmPackages = [
  ...["redis@6", "ioredis@5", "express@5", "express-session@1", "connect-redis@9", "unstorage@1"],
  ...["cache-manager@7", "keyv@5", "@keyv/redis@5", "express-rate-limit@8", "rate-limit-redis@6"],
  ...["rate-limiter-flexible@11", "fastify@5", "@fastify/rate-limit@11", "redis-semaphore@5"],
  ...["redlock@5.0.0-beta.2", "socket.io@4", "socket.io-client@4", "@socket.io/redis-adapter@8"],
  "ioredis6@npm:ioredis@6",
];
const pypiPackages = [
  "redis",
  "Flask-Session",
  "cachelib",
  "Django==5.2.*",
  "django-redis",
  "limits",
  "channels-redis",
];

const cache = join(import.meta.dirname, "../../../.cache/redis-clients");
const source = (path) => join(import.meta.dirname, path);

function run([program, ...args], cwd = cache) {
  try {
    execFileSync(program, args, { cwd, stdio: ["ignore", process.stderr, process.stderr] });
  } catch (error) {
    if (error.code !== "ENOENT") throw error;
    throw new Error(`${program} is not on the PATH; install it, or name the other languages`);
  }
}

/** Runs the commands again only if they have changed, as when a package is added. */
function runOnce(name, ...commands) {
  const [marker, text] = [join(cache, `installed-${name}`), JSON.stringify(commands)];
  if (existsSync(marker) && readFileSync(marker, "utf8") === text) return;
  for (const command of commands) run(command);
  writeFileSync(marker, text);
}

/** Installs the packages unless the command `probe` succeeds. */
function installFromDebian([probe, ...args], packages) {
  if (spawnSync(probe, args).status === 0) return;
  const aptGet = process.getuid() === 0 ? ["apt-get"] : ["sudo", "apt-get"];
  run([...aptGet, "update", "-qq"]);
  run([...aptGet, "install", "-y", "-qq", "--no-install-recommends", ...packages]);
}

/** Installs the dependencies in the folder's pom.xml, and returns the command that runs `program`. */
function installFromMaven(folder, program) {
  const jars = join(cache, `${folder}-jars`);
  const goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies";
  const pom = source(`${folder}/pom.xml`);
  runOnce(folder, ["mvn", "-B", "-q", "-f", pom, goal, `-DoutputDirectory=${jars}`]);
  return ["java", "-cp", join(jars, "*"), source(`${folder}/${program}`)];
}

function installFromNpm(program) {
  if (!existsSync(join(cache, "package.json"))) writeFileSync(join(cache, "package.json"), "{}");
  runOnce("npm", ["npm", "install", "--legacy-peer-deps", "--ignore-scripts", ...npmPackages]);
  // Run the script from the folder that has its packages.
  copyFileSync(source(program), join(cache, program));
  return [process.execPath, join(cache, program)];
}

/** Each function installs what its program needs, and returns the program's command. */
const installers = {
  node: () => installFromNpm("npm-libraries.mjs"),
  python() {
    const python = join(cache, "venv/bin/python");
    const pipInstall = [python, "-m", "pip", "install", "--quiet", ...pypiPackages];
    runOnce("pypi", ["python3", "-m", "venv", "venv"], pipInstall);
    return [python, "-u", source("pypi-libraries.py")];
  },
  php() {
    installFromDebian(["php", "--ri", "redis"], ["php-cli", "php-redis"]);
    return ["php", source("phpredis.php")];
  },
  ruby() {
    installFromDebian(
      ["ruby", "-rredis", "-ractive_support", "-e", ""],
      ["ruby-redis", "ruby-activesupport"],
    );
    return ["ruby", source("redis-rb.rb")];
  },
  java: () => installFromMaven("jedis", "JedisChecks.java"),
  "java-frameworks": () => installFromMaven("java-frameworks", "FrameworkChecks.java"),
  go() {
    run(["go", "build", "-o", join(cache, "go-redis")], source("go-redis"));
    return [join(cache, "go-redis")];
  },
  "socket.io": () => installFromNpm("socket-io.mjs"),
};

export const languages = Object.keys(installers);

/** Returns the command that runs the language's checks. */
export function install(language) {
  mkdirSync(cache, { recursive: true });
  return installers[language]();
}
