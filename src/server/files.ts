/**
 * What the runtime asks of the file system: its directory (for itself alone, since it holds the
 * cluster's secrets), a configuration file, and how many files the system lets it open.
 */

import { chmodSync, readdirSync, readFileSync, statSync } from "node:fs";
import { makeDirectory } from "../../native-free-engine/base/make-directory.ts";
import { ClusterError, messageOf } from "../errors.ts";
import { decodeSettings } from "../settings-text.ts";
import { invalidConfig } from "./config/config.ts";
import { parseStrictJson } from "./config/strict-json.ts";

/** Enough for the tables of the engine and a few hundred connections. */
const openFilesMin = 1024;
/** Group read is allowed: Kubernetes mounts secrets with mode 0440 under `fsGroup`. */
const worldRead = 0o004;
const othersWrite = 0o022;
const others = 0o077;
const fileBytesMax = 4 << 20;

/** Makes the directory if need be, and refuses one that others could read secrets in. */
export function prepareDirectory(path: string): void {
  try {
    makeDirectory(path, 0o700);
    // Nothing is in it yet that anybody relied on, so it may be closed without asking.
    if (readdirSync(path).length === 0) chmodSync(path, 0o700);
  } catch (error) {
    const said = messageOf(error);
    throw new ClusterError("DATA_DIR_INVALID", `${path} cannot hold a node's data: ${said}`, {
      cause: error,
    });
  }
  const mode = statSync(path).mode & 0o777;
  if (process.platform !== "win32" && (mode & others) !== 0) {
    const digits = mode.toString(8).padStart(4, "0");
    throw new ClusterError(
      "INSECURE_PERMISSIONS",
      `${path} is mode ${digits}, but holds secrets of the cluster: chmod 700 ${path}`,
    );
  }
}

export function readConfigFile(path: string): Readonly<Record<string, unknown>> {
  const text = readSettingFile(path);
  let value: unknown;
  try {
    value = parseStrictJson(text);
  } catch (error) {
    throw invalidConfig([`${path}: ${messageOf(error)}`]);
  }
  // It holds paths and numbers and may be read, but whoever writes it rules the node.
  refuseOpenFile(path, { bits: othersWrite, why: "others may change the node's settings" });
  if (typeof value === "object" && value !== null && !Array.isArray(value)) {
    return value as Readonly<Record<string, unknown>>;
  }
  throw invalidConfig([`${path} must hold one JSON object`]);
}

/** A file with a secret in it. Throws CONFIG_INVALID, or INSECURE_PERMISSIONS. */
export function readSecretFile(path: string, decode = decodeSettings): string {
  const text = readSettingFile(path, decode);
  refuseOpenFile(path, { bits: worldRead | othersWrite, why: "it holds secrets" });
  return text;
}

/** A file that a setting names. Throws CONFIG_INVALID when it cannot be read. */
export function readSettingFile(path: string, decode = decodeSettings): string {
  try {
    const { size } = statSync(path);
    if (size > fileBytesMax) throw new Error(`it has ${size} bytes, more than ${fileBytesMax}`);
    return decode(readFileSync(path));
  } catch (cause) {
    const reason = messageOf(cause);
    throw new ClusterError("CONFIG_INVALID", `${path}: ${reason}`, { cause });
  }
}

/** Changes whenever the file does; the same for all files that are not there. */
export function markOfFile(path: string): string {
  try {
    const { mtimeMs, ctimeMs, size, ino } = statSync(path);
    return [mtimeMs, ctimeMs, size, ino].join(" ");
  } catch {
    return "none";
  }
}

function refuseOpenFile(
  path: string,
  { bits, why }: { readonly bits: number; readonly why: string },
): void {
  const mode = statSync(path).mode & 0o777;
  if (process.platform === "win32" || (mode & bits) === 0) return;
  const digits = mode.toString(8).padStart(4, "0");
  const message = `${path} is mode ${digits}, but ${why}: chmod 600 ${path}`;
  throw new ClusterError("INSECURE_PERMISSIONS", message);
}

/** Running out of files later would refuse clients or fail a flush: better said at the start. */
export function checkOpenFiles(): void {
  let limits: string;
  try {
    limits = readFileSync("/proc/self/limits", "utf8");
  } catch {
    return;
  }
  const soft = Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1] ?? Number.NaN);
  if (soft < openFilesMin) {
    throw new ClusterError(
      "RESOURCE_EXHAUSTED",
      `only ${soft} files may be open at a time: ulimit -n ${openFilesMin} or more`,
    );
  }
}
