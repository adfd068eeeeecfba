/**
 * Runs kvctl in tests. `kvctl` spawns the built executable. Prefer `kvctlInProcess` unless a test
 * needs stdin or signals: spawning takes ten times as long as most commands.
 */
import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable, Writable } from "node:stream";
import { onTestFinished, vi } from "vitest";
import { runProgram } from "../../bin/program.ts";
import { root } from "../support/root.ts";
import { isLongRun } from "../support/test-size.ts";
import { timeouts } from "../support/timeouts.mjs";

export interface KvctlResult {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
  /** Stdout as undecoded bytes. */
  readonly bytes: Buffer;
}

export interface RunOptions {
  readonly input?: string | Uint8Array;
  readonly cwd?: string;
  readonly env?: Readonly<Record<string, string>>;
}

// Keep tests away from any database or cluster configured in the developer's environment.
Object.assign(process.env, { KVCTL_DB: "", KVCTL_ENDPOINTS: "" });

export const kvctlPath = join(root, "dist", "bin", "kvctl.js");

export function kvctl(args: readonly string[], options: RunOptions = {}): Promise<KvctlResult> {
  const child = spawn(process.execPath, [kvctlPath, ...args], {
    cwd: options.cwd,
    env: { ...process.env, ...options.env },
  });
  // Kill a hung process before the test times out.
  const killTimer = setTimeout(() => child.kill("SIGKILL"), timeouts.waitMs);
  child.stdin.on("error", () => {});
  child.stdin.end(options.input ?? "");
  const out: Buffer[] = [];
  let stderr = "";
  child.stdout.on("data", (chunk: Buffer) => out.push(chunk));
  child.stderr.setEncoding("utf8").on("data", (text: string) => {
    stderr += text;
  });
  return new Promise((resolve, reject) => {
    child.on("error", reject);
    child.on("close", (code) => {
      clearTimeout(killTimer);
      const bytes = Buffer.concat(out);
      resolve({ code, stdout: bytes.toString("utf8"), stderr, bytes });
    });
  });
}

/**
 * Runs kvctl inside the test process and captures its output. Stdin is not supported. Calls that
 * set `env` must not overlap, because they modify process.env.
 */
export async function kvctlInProcess(
  args: readonly string[],
  { env = {} }: Pick<RunOptions, "env"> = {},
): Promise<KvctlResult> {
  const [stdout, stderr] = [new CapturedStream(), new CapturedStream()];
  const before = Object.keys(env).map((name) => [name, process.env[name]] as const);
  Object.assign(process.env, env);
  const code = await runProgram(args, { stdout, stderr }).finally(() => {
    for (const [name, value] of before) {
      if (value === undefined) delete process.env[name];
      else process.env[name] = value;
    }
  });
  const { bytes } = stdout;
  return { code, stdout: bytes.toString("utf8"), stderr: stderr.bytes.toString("utf8"), bytes };
}

/**
 * Runs kvctl with `input` on stdin. In short test runs, `kvctl import` runs in this process with a
 * mocked stdin, so calls must not overlap. Other commands run in a child process, because `kvctl
 * put` inspects file descriptor 0.
 */
export function feedKvctl(
  args: readonly string[],
  input: string | Uint8Array,
): Promise<KvctlResult> {
  if (isLongRun || !args.includes("import")) return kvctl(args, { input });
  const stdin = Readable.from([Buffer.from(input)], { objectMode: false });
  const spy = vi.spyOn(process, "stdin", "get").mockReturnValue(stdin as typeof process.stdin);
  return kvctlInProcess(args).finally(() => spy.mockRestore());
}

class CapturedStream extends Writable {
  readonly #chunks: Buffer[] = [];

  override _write(chunk: Buffer, _encoding: BufferEncoding, done: () => void): void {
    this.#chunks.push(chunk);
    done();
  }

  get bytes(): Buffer {
    return Buffer.concat(this.#chunks);
  }
}

/** Creates a temporary directory that is removed when the test finishes. */
export function scratch(): string {
  const path = mkdtempSync(join(tmpdir(), "everwrite-cli-"));
  onTestFinished(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

/** Returns helpers that run kvctl on a new database. `feed` also supplies stdin. */
export function newDatabase(): {
  readonly path: string;
  run(...args: string[]): Promise<KvctlResult>;
  feed(input: string | Uint8Array, ...args: string[]): Promise<KvctlResult>;
} {
  const path = join(scratch(), "data");
  return {
    path,
    run: (...args) => kvctlInProcess(["--db", path, ...args]),
    feed: (input, ...args) => feedKvctl(["--db", path, ...args], input),
  };
}
