/** Tests the files of a node and of kvctl while a mock of a virus scanner holds them. */
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { writeBackupFile } from "../../bin/backup/file-writer.ts";
import { readAll, readSecret, readText, removeFile, writeSecret } from "../../bin/cli/files.ts";
import { CredentialFiles } from "../../src/server/auth/credential-files.ts";
import { silentLog } from "../../src/server/logging/log.ts";
import { serveNode } from "../../src/server/serve.ts";
import { copyFiles, renameDurably } from "../../src/server/storage/checkpoint-files.ts";
import { installDatabase } from "../../src/server/storage/restore-staging.ts";

let base: string;

beforeEach(() => {
  base = fs.mkdtempSync(join(tmpdir(), "everwrite-busy-"));
});
afterEach(() => {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
  fs.rmSync(base, { recursive: true });
});

/** Fails the first call of each kind on each existing path that matches. */
function holdFiles(pattern: RegExp, ...names: string[]): void {
  for (const name of names) {
    const target = name.endsWith("Sync") ? fs : fs.promises;
    const original = Reflect.get(target, name);
    const released = new Set<string>();
    const call = (...args: unknown[]): unknown => {
      const path = String(args[0]);
      const isHeld = path.startsWith(base) && pattern.test(path) && fs.existsSync(path);
      if (!isHeld || released.has(path)) return original(...args);
      released.add(path);
      const error = Object.assign(new Error(`EBUSY: ${path}`), { code: "EBUSY", syscall: name });
      if (target === fs) throw error;
      return Promise.reject(error);
    };
    vi.spyOn(target as never, name).mockImplementation(call as never);
    onTestFinished(() => expect(released.size, `busy ${name} calls`).toBeGreaterThan(0));
  }
  syncBuiltinESMExports();
}

function write(name: string, text: string): string {
  fs.writeFileSync(join(base, name), text, { mode: 0o600 });
  return join(base, name);
}

function backUp(path: string) {
  const { signal } = new AbortController();
  return writeBackupFile(path, Readable.from(["text"]), async () => true, signal);
}

test("a node starts while its configuration and secret are busy", async () => {
  const peerSecretFile = write("secret.txt", "s".repeat(32));
  const config = write("config.txt", JSON.stringify({ peerSecretFile, logLevel: "silent", n: 1 }));
  holdFiles(/\.txt$/, "readFileSync");
  const node = await serveNode(config, {}, { data: join(base, "data"), listen: "127.0.0.1:0" });
  await node.close();
  expect(node.id).toBe(1);
});

test("credentials that were busy at one check are reloaded at the next", () => {
  const files = new CredentialFiles({ peerSecretFile: write("secret", "a".repeat(32)) }, silentLog);
  onTestFinished(() => files.close());
  const changes: string[][] = [];
  files.onChecked((changed) => changes.push([...changed]));
  write("secret", "b".repeat(33));
  holdFiles(/secret$/, "readFileSync");
  files.reloadChanged();
  files.reloadChanged();
  expect(changes).toEqual([[], ["secrets"]]);
});

test("a checkpoint is renamed and restored while its files are busy", async () => {
  const names = ["000001.sst", "CURRENT"];
  const [checkpoint, data] = [join(base, "checkpoint"), join(base, "data")];
  fs.mkdirSync(join(base, "partial"));
  for (const name of [...names, "._CURRENT"]) write(`partial/${name}`, name);
  holdFiles(/(partial|sst|CURRENT|STAGING)$/, "renameSync", "copyFile", "chmod", "rm", "rmdir");
  holdFiles(/sst$/, "openSync");
  await renameDurably(join(base, "partial"), checkpoint);
  await installDatabase(data, (staging) => copyFiles(checkpoint, staging));
  expect(fs.readdirSync(data).sort()).toEqual(names);
});

test("a failed restore reports its own error if Finder has written to the directory", async () => {
  const restore = installDatabase(join(base, "data"), async () => {
    write("data/.DS_Store", "");
    throw Object.assign(new Error("no space"), { code: "ENOSPC" });
  });
  await expect(restore).rejects.toMatchObject({ code: "DISK_FULL" });
});

test("a backup replaces a busy file", async () => {
  const path = write("backup", "old");
  base = fs.realpathSync.native(base);
  holdFiles(/backup/, "link", "rename");
  await backUp(path);
  expect(fs.readdirSync(base).sort()).toEqual(["backup", "backup.1.old"]);
});

test("a backup succeeds on a file system that cannot sync a directory", async () => {
  const error = Object.assign(new Error("EINVAL"), { code: "EINVAL", syscall: "fsync" });
  const fsync = vi.spyOn(fs, "fsync").mockImplementation((_, done) => done(error));
  vi.resetModules();
  const { replaceFile } = await import("../../bin/cli/replace-file.ts");
  await replaceFile(join(base, "backup"), (file) => file.writeFile("new"));
  expect(fs.readFileSync(join(base, "backup"), "utf8")).toBe("new");
  expect(fsync).toHaveBeenCalledTimes(process.platform === "win32" ? 0 : 1);
});

test("kvctl reads, replaces and removes busy files", async () => {
  base = fs.realpathSync.native(base);
  const [input, secret] = [write("input", "text"), write("secret", "old")];
  holdFiles(/input|secret/, "open", "readFile", "rename", "rm");
  expect(await readText(input)).toBe("text");
  expect(await readAll(input, 10)).toHaveLength(4);
  await writeSecret(secret, "new");
  expect(await readSecret(secret, String)).toBe("new");
  await removeFile(input);
  expect(fs.readdirSync(base)).toEqual(["secret"]);
});
