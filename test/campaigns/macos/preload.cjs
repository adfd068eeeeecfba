/**
 * Makes Node on Linux behave like Node on macOS, also in child processes and worker threads:
 * - `process.platform` is "darwin", and `os.freemem()` is low;
 * - /proc, /sys and /dev/shm do not exist;
 * - names in the temporary directory ignore case;
 * - each fsync takes 20 ms longer;
 * - O_EXLOCK locks a file until it is closed or the process ends;
 * - servers and clients can bind no IPv4 loopback address but 127.0.0.1;
 * - a socket's path has at most 103 bytes, and cannot be abstract.
 */
const fs = require("node:fs");
const { syncBuiltinESMExports } = require("node:module");
const net = require("node:net");
const os = require("node:os");
const { basename, dirname, join } = require("node:path");
const threads = require("node:worker_threads");

const root = process.env.MACOS_MOCK_ROOT;
const fsyncMs = 20;
const exclusiveLockFlag = 0x20;
const socketPathBytesMax = 103;
const real = { ...fs };
// Tests may fake the global timer later.
const realSetTimeout = setTimeout;

/** Build tools select their native binaries by platform, so they run without mocks. */
function isBuildTool() {
  if (!threads.isMainThread) return threads.getEnvironmentData("macos") !== true;
  return /\/node_modules\/(?!vitest\/dist\/workers\/)|\/(npm|\.build\.mjs)$/.test(process.argv[1]);
}

/** Replaces a method with `call(original, args, receiver)`, and keeps the function's properties. */
function wrap(object, name, call) {
  if (object[name] === undefined) return;
  object[name] = new Proxy(object[name], {
    apply: (target, receiver, args) => call(target.bind(receiver), args, receiver),
  });
}

function systemError(code, syscall) {
  return Object.assign(new Error(`${syscall} ${code} (macOS mock)`), { code, syscall });
}

function mapPath(path) {
  if (typeof path !== "string") return path;
  if (/^\/(proc|sys|dev\/shm)(\/|$)/.test(path)) return join(root, "missing", path);
  if (!path.startsWith(`${root}/`) || real.existsSync(path)) return path;
  const parent = mapPath(dirname(path));
  const name = basename(path);
  try {
    const isSame = (entry) => entry.toLowerCase() === name.toLowerCase();
    return join(parent, real.readdirSync(parent).find(isSame) ?? name);
  } catch {
    // The call itself reports a missing or unreadable parent.
    return path;
  }
}

function mockPaths() {
  const withOnePath =
    `access appendFile chmod chown exists lstat mkdir open opendir readdir readFile
    readlink realpath rm rmdir stat statfs truncate unlink utimes writeFile`.split(/\s+/);
  for (const name of [...withOnePath, "copyFile", "cp", "link", "rename", "symlink"]) {
    const count = withOnePath.includes(name) ? 1 : 2;
    const call = (original, args) =>
      original(...args.map((arg, index) => (index < count ? mapPath(arg) : arg)));
    wrap(fs, name, call);
    wrap(fs, `${name}Sync`, call);
    wrap(fs.promises, name, call);
  }
}

function mockSyncs() {
  for (const name of ["fsync", "fdatasync"]) {
    wrap(fs, name, (original, [descriptor, done]) =>
      original(descriptor, (error) => realSetTimeout(done, fsyncMs, error)),
    );
    wrap(fs, `${name}Sync`, (original, args) => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, fsyncMs);
      return original(...args);
    });
  }
  const delay = () => new Promise((resolve) => realSetTimeout(resolve, fsyncMs));
  wrap(fs.promises, "open", async (original, args) => {
    const file = await original(...args);
    for (const name of ["sync", "datasync"]) wrap(file, name, (sync) => sync().then(delay));
    return file;
  });
}

/** A lock is a symbolic link to the holder's descriptor in /proc, so it breaks when the holder dies. */
function mockExclusiveOpen() {
  const locks = new Map();
  wrap(fs, "openSync", (original, [path, flags, mode]) => {
    if (typeof flags !== "number" || !(flags & exclusiveLockFlag))
      return original(path, flags, mode);
    const { dev, ino } = fs.statSync(path);
    const lock = join(root, "locks", `${dev}-${ino}`);
    if (real.existsSync(lock)) throw systemError("EAGAIN", "open");
    if (real.lstatSync(lock, { throwIfNoEntry: false })) real.unlinkSync(lock);
    const descriptor = original(path, flags & ~exclusiveLockFlag, mode);
    real.symlinkSync(`/proc/${process.pid}/fd/${descriptor}`, lock);
    locks.set(descriptor, lock);
    return descriptor;
  });
  wrap(fs, "closeSync", (original, [descriptor]) => {
    if (locks.has(descriptor)) real.unlinkSync(locks.get(descriptor));
    locks.delete(descriptor);
    return original(descriptor);
  });
}

function bindError(address) {
  if (typeof address !== "string") return undefined;
  if (/^127\.\d+\.\d+\.\d+$/.test(address) && address !== "127.0.0.1")
    return systemError("EADDRNOTAVAIL", "bind");
  const isTooLong = address.startsWith("/") && Buffer.byteLength(address) > socketPathBytesMax;
  return isTooLong || address.startsWith("\0") ? systemError("EINVAL", "bind") : undefined;
}

function mockSockets() {
  wrap(net.Server.prototype, "listen", (original, args, server) => {
    const error = [...args, args[0]?.host, args[0]?.path].map(bindError).find(Boolean);
    if (error === undefined) return original(...args);
    process.nextTick(() => server.emit("error", error));
    return server;
  });
  wrap(net.Socket.prototype, "connect", (original, args, socket) => {
    const error = bindError(args.flat()[0]?.localAddress);
    return error === undefined ? original(...args) : socket.destroy(error);
  });
}

/** The engine starts its threads without NODE_OPTIONS, so this adds the preload again. */
function mockThreads() {
  threads.setEnvironmentData("macos", true);
  threads.Worker = class extends threads.Worker {
    constructor(script, options = {}) {
      const env = { ...(options.env ?? process.env), MACOS_MOCK_ROOT: root };
      const execArgv = [...(options.execArgv ?? []), "--require", __filename];
      super(script, { ...options, env, execArgv });
    }
  };
}

if (!isBuildTool()) {
  Object.defineProperty(process, "platform", { value: "darwin" });
  os.freemem = () => 64 << 20;
  mockPaths();
  mockSyncs();
  mockExclusiveOpen();
  mockSockets();
  mockThreads();
  syncBuiltinESMExports();
}
