/** Starts server processes on loopback, and kills them if the benchmark exits or is interrupted. */
import { type ChildProcess, type StdioOptions, spawn } from "node:child_process";
import { accessSync, constants } from "node:fs";
import { createServer, connect as dial } from "node:net";
import { delimiter, join } from "node:path";
import { executableName, stopChild } from "../../src/process/child-processes.ts";
import { onExit } from "../lib/cleanup.ts";

export interface ServerProcess {
  readonly pid: number;
  /** The first line of stdout. */
  readonly firstLine: Promise<string>;
  /** Sends the signal and waits for the process to exit. Escalates to SIGKILL after 5 s by default. */
  stop(signal?: NodeJS.Signals, timeoutMs?: number): Promise<void>;
}

export interface ServerProcessOptions {
  readonly command: string;
  readonly args: readonly string[];
  readonly directory: string;
  readonly stdio?: StdioOptions;
}

const stopTimeoutMs = 5_000;
const readyTimeoutMs = 30_000;
const pollIntervalMs = 50;
const outputTailLineCount = 5;

export function startServer(options: ServerProcessOptions): ServerProcess {
  const { command, args, directory, stdio = ["ignore", "pipe", "pipe"] } = options;
  const child = spawn(command, args, { cwd: directory, stdio });
  const kill = (): void => void child.kill("SIGKILL");
  const unregister = onExit(kill);
  const lastLines = captureOutput(child);
  const exited = new Promise<void>((resolve) => {
    child.once("close", () => {
      unregister();
      resolve();
    });
  });
  const firstLine = new Promise<string>((resolve, reject) => {
    child.stdout?.once("data", (text: string) => resolve(text.split("\n", 1)[0] ?? ""));
    child.once("error", reject);
    child.once("close", () => reject(new Error(`${command} exited: ${lastLines().join("; ")}`)));
  });
  // Most callers never await `firstLine`, so prevent an unhandled rejection.
  firstLine.catch(() => undefined);
  return {
    pid: child.pid ?? 0,
    firstLine,
    stop: async (signal = "SIGTERM", timeoutMs = stopTimeoutMs) => {
      if (signal === "SIGTERM") stopChild(child);
      else child.kill(signal);
      // Send SIGKILL after a timeout, because a process frozen by SIGSTOP cannot handle SIGTERM.
      const limit = setTimeout(kill, timeoutMs);
      await exited;
      clearTimeout(limit);
    },
  };
}

export async function stopAll(servers: readonly ServerProcess[]): Promise<void> {
  await Promise.all(servers.map((server) => server.stop()));
}

/** Finds unused TCP ports. They are not reserved, so another process could take one first. */
export function freePorts(count: number): Promise<number[]> {
  return withFreePorts(count, async (ports) => ports);
}

/** Holds unused TCP ports during `use`, so that the listeners that it opens get other ports. */
export async function withFreePorts<T>(
  count: number,
  use: (ports: number[]) => Promise<T>,
): Promise<T> {
  const servers = Array.from({ length: count }, () => createServer());
  const ports = await Promise.all(
    servers.map(
      (server) =>
        new Promise<number>((resolve, reject) => {
          server.once("error", reject);
          server.listen(0, "127.0.0.1", () => {
            const address = server.address();
            resolve(typeof address === "object" && address !== null ? address.port : 0);
          });
        }),
    ),
  );
  try {
    return await use(ports);
  } finally {
    await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  }
}

/** Polls `isReady`. On timeout, throws an error that includes the last failure. */
export async function waitUntilReady(name: string, isReady: () => Promise<boolean>): Promise<void> {
  const deadline = performance.now() + readyTimeoutMs;
  for (;;) {
    let reason = "";
    try {
      if (await isReady()) return;
    } catch (error) {
      reason = error instanceof Error ? `: ${error.message}` : "";
    }
    if (performance.now() > deadline)
      throw new Error(`${name} is not ready after ${readyTimeoutMs} ms${reason}`);
    await new Promise((resolve) => setTimeout(resolve, pollIntervalMs));
  }
}

/** Sends one line of a text protocol and returns the response. */
export function sendLine(port: number, line: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = dial(port, "127.0.0.1", () => socket.write(`${line}\r\n`));
    let answer = "";
    socket.setEncoding("utf8").on("data", (text: string) => {
      answer += text;
      socket.end();
    });
    socket.on("error", reject).on("close", () => resolve(answer));
  });
}

/** Whether a command is on the PATH. */
export function isInstalled(command: string): boolean {
  return (process.env["PATH"] ?? "").split(delimiter).some((directory) => {
    try {
      accessSync(join(directory, executableName(command)), constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}

/** Drains the child's output so that it never blocks. Returns a getter for the last lines. */
function captureOutput(child: ChildProcess): () => readonly string[] {
  let kept: string[] = [];
  for (const stream of [child.stdout, child.stderr]) {
    stream?.setEncoding("utf8").on("data", (text: string) => {
      const lines = text.split("\n").filter((line) => line !== "");
      kept = [...kept, ...lines].slice(-outputTailLineCount);
    });
  }
  return () => kept;
}
