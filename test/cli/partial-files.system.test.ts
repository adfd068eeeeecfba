/** Tests which temporary files of earlier runs kvctl removes when it replaces a file. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { newPartialPath } from "../../bin/cli/partial-files.ts";
import { replaceFile } from "../../bin/cli/replace-file.ts";
import { scratch } from "./run-kvctl.ts";

const write = (path: string) => replaceFile(path, (file) => file.writeFile("new"));

test("a partial file is removed once its process is killed, and similar files stay", async () => {
  const writer = spawn(process.execPath, ["-e", "process.stdin.resume()"]);
  onTestFinished(() => void writer.kill());
  const directory = scratch();
  const path = join(directory, "backup");
  const partial = basename(await newPartialPath(path)).replace(
    `-${process.pid}-`,
    `-${writer.pid}-`,
  );
  const ofOtherHost = partial.replace(/\.\w{8}-/, ".00000000-");
  const kept = [ofOtherHost, `other-${partial}`, `${partial}.copy`, "backup.20240101.partial"];
  for (const name of [partial, ...kept]) writeFileSync(join(directory, name), "data");
  await write(path);
  expect(readdirSync(directory)).toContain(partial);

  writer.kill("SIGKILL");
  await once(writer, "close");
  await write(path);
  expect(readdirSync(directory).sort()).toEqual(["backup", ...kept].sort());
});

test("overlapping writes of one file both succeed", async () => {
  const path = join(scratch(), "backup");
  await replaceFile(path, async (file) => {
    await write(path);
    await file.writeFile("last");
  });
  expect(readFileSync(path, "utf8")).toBe("last");
});
