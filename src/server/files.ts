/** The server's file access: settings and console files. */

import { readFileSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { isObject } from "../core/admin/handler.ts";
import { ClusterError, messageOf } from "../errors.ts";
import { hasInsecureMode } from "../files/volumes.ts";
import { decodeSettings } from "../settings/settings-text.ts";
import { invalidConfig, parseSettingsJson } from "./config/config.ts";

/** Secret files must not be world-readable. Group read is allowed for Kubernetes (mode 0440). */
const worldRead = 0o004;
const groupAndWorldWrite = 0o022;
const settingFileBytesMax = 4 << 20;

export function readConfigFile(path: string): Readonly<Record<string, unknown>> {
  const value = parseSettingsJson(readSettingFile(path), path);
  // The file contains no secrets, but write access to it gives control of the node.
  checkPermissions(
    path,
    groupAndWorldWrite,
    "other users must not be able to change node settings",
  );
  if (isObject(value)) return value;
  throw invalidConfig([`${path} must contain one JSON object`]);
}

/** Reads a file that must be private. Throws CONFIG_INVALID or INSECURE_PERMISSIONS. */
export function readSecretFile(path: string, decode = decodeSettings): string {
  const text = readSettingFile(path, decode);
  checkPermissions(path, worldRead | groupAndWorldWrite, "contains secrets");
  return text;
}

/** Throws CONFIG_INVALID if the file cannot be read or decoded. */
export function readSettingFile(path: string, decode = decodeSettings): string {
  try {
    const { size } = statSync(path);
    if (size > settingFileBytesMax)
      throw new Error(`the file is ${size} bytes, over the limit of ${settingFileBytesMax}`);
    return decode(readFileSync(path));
  } catch (cause) {
    const reason = messageOf(cause);
    throw new ClusterError("CONFIG_INVALID", `${path}: ${reason}`, { cause });
  }
}

/** Returns a string that changes when the file does, or "none" for a missing file. */
export function fingerprintFile(path: string): string {
  try {
    const { mtimeMs, ctimeMs, size, ino, nlink } = statSync(path);
    return [mtimeMs, ctimeMs, size, ino, nlink].join(" ");
  } catch {
    return "none";
  }
}

/**
 * True if `path` leads to a file that is in no directory. A bind mount of a single file keeps the
 * old inode in this state after the file is replaced, and never shows the new content.
 */
export function isUnlinked(path: string): boolean {
  try {
    const stats = statSync(path);
    return stats.isFile() && stats.nlink === 0;
  } catch {
    return false;
  }
}

function checkPermissions(path: string, forbiddenBits: number, reason: string): void {
  const stats = statSync(path);
  if (!hasInsecureMode(path, stats, forbiddenBits)) return;
  const octal = (stats.mode & 0o777).toString(8).padStart(4, "0");
  const message = `${path} is mode ${octal}, but ${reason}; run "chmod 600 ${path}"`;
  throw new ClusterError("INSECURE_PERMISSIONS", message);
}

/** Reads a file from dist/console. Throws ROUTE_UNKNOWN if it is missing, as in a bundled app. */
export function readConsoleFile(name: string): Uint8Array {
  const moduleUrl = import.meta.url;
  try {
    // Unit tests run this module from its source instead of from dist/.
    const folder = moduleUrl.endsWith(".ts") ? "../../dist/console/" : "../console/";
    // Bundlers treat `new URL(path, import.meta.url)` as an asset, and fail on a variable path.
    return readFileSync(join(dirname(fileURLToPath(moduleUrl)), folder, name));
  } catch (cause) {
    const message = `cannot read dist/console/${name}; reinstall everwrite, and do not bundle it`;
    throw new ClusterError("ROUTE_UNKNOWN", message, { cause });
  }
}
