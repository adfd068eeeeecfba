/** Tests encodings, comments and permissions of configuration, secret, token and PEM files. */
import { createHash } from "node:crypto";
import { chmodSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import type { Invocation } from "../../bin/cli/command.ts";
import { loadClientCredentials } from "../../bin/cluster/connection.ts";
import { parseSecrets } from "../../src/server/auth/peer-proof.ts";
import { mergeConfigSources } from "../../src/server/config/config.ts";
import { readConfigFile, readSecretFile } from "../../src/server/files.ts";
import { kvctlInProcess, scratch } from "../cli/run-kvctl.ts";

const secret = "0123456789abcdef";

function fileWith(content: string | Buffer, mode = 0o600): string {
  const path = join(scratch(), "file");
  writeFileSync(path, content);
  chmodSync(path, mode);
  return path;
}

function credentials(options: Invocation["options"]) {
  return loadClientCredentials({ options, endpoints: "localhost" } as Invocation);
}

test.each([secret, `//${secret}`, `--${secret}`, `${secret} # text`, `Bücher ${secret}`])(
  "the key of %s does not depend on BOMs, line ends or comments",
  (line) => {
    const key = createHash("sha256").update(`everwrite peer secret 1\0${line}`).digest();
    for (const text of [line, `\ufeff${line}\r\n`, `\ufeff# rotated in May\r\n ${line}\n#\n`]) {
      expect(parseSecrets(readSecretFile(fileWith(text, 0o440)))).toEqual([key]);
    }
  },
);

test.each([
  "  # rotated in May by operations",
  `#${secret}`,
  "// rotated in May by operations",
  "; rotated in May by operations",
  "-----BEGIN PRIVATE KEY-----",
])("%s is not a secret", (line) => {
  expect(parseSecrets(line)).toBeUndefined();
  expect(parseSecrets(`${line}\n${secret}`)).toEqual(parseSecrets(secret));
});

test.each([
  ["line 1 is not valid UTF-8", Buffer.alloc(32, 0xe4)],
  ["line 2 is not valid UTF-8", Buffer.from('{\n"data":"Bücher"}', "latin1")],
  ["line 1 is not valid UTF-16LE", Buffer.from(`\ufeff${secret}\ud800a`, "utf16le")],
  ["UTF-16", Buffer.from(secret, "utf16le").swap16()],
])("a file in another encoding is refused: %s", async (cause, bytes) => {
  const path = fileWith(bytes);
  expect(() => readSecretFile(path)).toThrow(cause);
  expect(() => readConfigFile(path)).toThrow(cause);
  await expect(credentials({ tokenFile: path })).rejects.toThrow(cause);
  await expect(credentials({ tlsCa: path })).rejects.toThrow(cause);
});

test("a file may be UTF-16 with a BOM, as Windows PowerShell writes it", async () => {
  const utf16 = (text: string) => Buffer.from(`\ufeff${text}\r\n`, "utf16le");
  expect(readConfigFile(fileWith(utf16('{"data":"Bücher"}')))).toEqual({ data: "Bücher" });
  expect(readSecretFile(fileWith(utf16(secret).swap16()))).toBe(`${secret}\r\n`);
  expect((await credentials({ tokenFile: fileWith(utf16(secret)) })).token).toBe(secret);
});

test("a configuration file may have a BOM but no comments", () => {
  expect(readConfigFile(fileWith('\ufeff{"data":"Bücher"}\r\n'))).toEqual({ data: "Bücher" });
  expect(() => readConfigFile(fileWith("{\n// note\n}"))).toThrow(
    "remove the comment (line 2, column 1)",
  );
});

test("invalid UTF-8 in a node's environment is refused", () => {
  const environment = { EVERWRITE_DATA: "B\ufffdcher" };
  expect(() => mergeConfigSources({ environment })).toThrow("EVERWRITE_DATA is not valid UTF-8");
});

test("a client token file may have comments and be group-readable", async () => {
  const tokenFile = fileWith(`\ufeff# for Ada\r\n${secret}\r\n`, 0o440);
  expect((await credentials({ tokenFile })).token).toBe(secret);
});

test("token create accepts a BOM and keeps group read access", async () => {
  const path = fileWith('\ufeff{"tokens":[]}', 0o640);
  const { mode } = statSync(path);
  const ran = await kvctlInProcess(["token", "create", "--role", "read", "--token-file", path]);
  expect(ran.code).toBe(0);
  expect(statSync(path).mode).toBe(mode);
});

test("a PEM bundle may contain BOMs and Windows-1252 comments", async () => {
  const directory = join(scratch(), "certs");
  await kvctlInProcess(["cert", "create-ca", "--dir", directory]);
  const pem = readFileSync(join(directory, "ca.crt"), "utf8");
  const bundle = Buffer.from(`\ufeff${pem.replaceAll("\n", "\r\n")}`.repeat(2));
  const tlsCa = fileWith(Buffer.concat([Buffer.from("# Büro\n", "latin1"), bundle]));
  expect(await credentials({ tlsCa })).toMatchObject({
    tls: { ca: expect.stringContaining(`\n${pem}${pem}`) },
  });
});
