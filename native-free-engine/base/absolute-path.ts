/** Makes paths absolute, so that a later `process.chdir` cannot redirect a running operation. */
import { resolve } from "node:path";
import { EngineError } from "../errors.ts";

/** Resolves a non-empty string. Other input is returned unchanged for the caller's validation. */
export function absolutePath<T>(path: T): T | string {
  if (typeof path !== "string" || path === "") return path;
  try {
    return resolve(path);
  } catch (cause) {
    const problem = `cannot resolve ${path}: the working directory is not accessible`;
    throw new EngineError("DIRECTORY_INVALID", `${problem}; use an absolute path`, { cause });
  }
}

/** A copy of `options` with the named fields resolved. */
export function withAbsolutePaths<T>(options: T, fields: readonly (keyof T)[]): T {
  if (typeof options !== "object" || options === null || Array.isArray(options)) return options;
  const present = fields.filter((field) => options[field] !== undefined);
  const paths = Object.fromEntries(present.map((field) => [field, absolutePath(options[field])]));
  // Keep the prototype: settings may be inherited from an object of defaults.
  return Object.setPrototypeOf({ ...options, ...paths }, Object.getPrototypeOf(options));
}
