/**
 * The --out option of the commands that print stored data. In Windows PowerShell 5.1, `>` decodes a
 * program's output in the console's code page, which corrupts UTF-8 and binary data.
 */

import { type FileHandle, open } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { stopSignals } from "../../src/process/child-processes.ts";
import type { CommandSpec, Invocation } from "./command.ts";
import { exitCodes, usageError } from "./exit.ts";
import { exists, writeError } from "./files.ts";
import { divertData } from "./output.ts";

type WriteData = (file: FileHandle) => Promise<number>;

/** After `>> FILE`, /dev/stdout is a link to FILE. Replacing it would discard the earlier content. */
const stdoutNames = ["-", "/dev/stdout"];

/** Wraps a command's `run`. A command that runs until it is interrupted needs the mode "append". */
export function withOutputFile(mode: "replace" | "append", run: CommandSpec["run"]) {
  return async (invocation: Invocation): Promise<number> => {
    const path = invocation.options["out"];
    if (typeof path !== "string" || stdoutNames.includes(path))
      return (await run(invocation)) ?? exitCodes.ok;
    if (path === "") throw usageError("--out is empty", "give a file name");
    await rejectDatabaseFile(path);
    const writeData: WriteData = async (file) => {
      const write = (data: string | Uint8Array) => file.appendFile(data).catch(failWrite(path));
      const output = divertData(invocation.output, write);
      return (await run({ ...invocation, output })) ?? exitCodes.ok;
    };
    return mode === "replace" ? replace(path, writeData) : append(path, writeData);
  };
}

async function rejectDatabaseFile(path: string): Promise<void> {
  const names = await import("../../native-free-engine/base/file-names.ts");
  if (names.parseFileName(basename(path)).kind === "other") return;
  if (exists(join(dirname(path), names.currentFileName)))
    throw usageError(`--out ${path} names a file of a database`, "use another name or directory");
}

async function replace(path: string, writeData: WriteData): Promise<number> {
  const { replaceFile } = await import("./replace-file.ts");
  // An unhandled signal would leave the temporary file behind.
  const exit = (): void => process.exit(exitCodes.interrupted);
  for (const name of stopSignals) process.on(name, exit);
  try {
    return await replaceFile(path, writeData);
  } finally {
    for (const name of stopSignals) process.off(name, exit);
  }
}

async function append(path: string, writeData: WriteData): Promise<number> {
  const file = await open(path, "a", 0o600).catch(failWrite(path));
  return writeData(file).finally(() => file.close());
}

function failWrite(path: string): (cause: unknown) => never {
  return (cause) => {
    throw writeError(path, cause);
  };
}
