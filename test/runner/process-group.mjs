/** Runs a command in its own process group, so that a deadline also ends the command's children. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { spawnSync } from "../support/blocking-spawn.mjs";

const root = join(import.meta.dirname, "../..");
const binDirectory = join(root, "node_modules", ".bin");
const isWindows = process.platform === "win32";
const outputBytesMax = 64 << 10;
/** How long to read output after the exit. A process that left the group may hold the pipes open. */
const drainMs = 2_000;

/**
 * Runs `command` in the repository root, with node_modules/.bin on the PATH. Kills its process group
 * when the command exits, `deadlineMs` passes or `signal` aborts. Resolves with the exit code, the
 * end of the output, and `killedBecause` if the command did not exit by itself. Never rejects.
 */
export async function runInProcessGroup(command, { deadlineMs, signal, env, onOutput }) {
  const path = [binDirectory, process.env.PATH].join(delimiter);
  // On Windows, node_modules/.bin holds batch files, which only a shell can run.
  const shell = isWindows && existsSync(join(binDirectory, `${command[0]}.cmd`));
  const [program, ...args] = shell ? [command.map(quoteForCmd).join(" ")] : command;
  const child = spawn(program, args, {
    cwd: root,
    env: { ...process.env, ...env, PATH: path },
    stdio: ["ignore", "pipe", "pipe"],
    detached: !isWindows,
    shell,
  });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream?.setEncoding("utf8").on("data", (text) => {
      onOutput?.(text);
      output = (output + text).slice(-outputBytesMax);
    });
  }
  let killedBecause;
  const kill = (reason) => {
    killedBecause ??= reason;
    killGroup(child);
  };
  const timer = setTimeout(kill, deadlineMs, `it passed its deadline of ${deadlineMs / 1000} s`);
  const onAbort = () => kill(signal.reason);
  signal?.addEventListener("abort", onAbort);
  const closed = new Promise((resolve) => child.on("close", resolve));
  try {
    const [code] = await once(child, "exit");
    clearTimeout(timer);
    killGroup(child);
    await Promise.race([closed, once(AbortSignal.timeout(drainMs), "abort")]);
    return { code: code ?? 1, output, killedBecause };
  } catch (error) {
    onOutput?.(`${error}\n`);
    return { code: 1, output: `${error}\n` };
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", onAbort);
    child.stdout?.destroy();
    child.stderr?.destroy();
  }
}

function quoteForCmd(word) {
  return /[ &()^]/.test(word) ? `"${word}"` : word;
}

function killGroup({ pid, exitCode }) {
  if (isWindows) {
    if (exitCode === null) spawnSync("taskkill", ["/pid", `${pid}`, "/t", "/f"]);
    return;
  }
  try {
    process.kill(-pid, "SIGKILL");
  } catch {
    // The group has no process left.
  }
}
