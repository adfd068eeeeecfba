/** Makes paths absolute, so that a later `process.chdir` cannot redirect a running operation. */
import { resolve } from "node:path";
import { EngineError } from "../errors.ts";

/** Makes `path` absolute. Returns an empty string or a non-string as is, for later validation. */
export function absolutePath<T>(path: T): T | string {
  if (typeof path !== "string" || path === "") return path;
  try {
    return resolve(path);
  } catch (cause) {
    const problem = `cannot resolve ${path}: the working directory is not accessible`;
    throw new EngineError("DIRECTORY_INVALID", `${problem}; use an absolute path`, { cause });
  }
}

/** Returns a copy of `options` in which the paths in `fields` are absolute. */
export function withAbsolutePaths<T>(options: T, fields: readonly (keyof T)[]): T {
  if (typeof options !== "object" || options === null || Array.isArray(options)) return options;
  const present = fields.filter((field) => options[field] !== undefined);
  const paths = Object.fromEntries(present.map((field) => [field, absolutePath(options[field])]));
  // Keep the prototype: settings may be inherited from an object of defaults.
  return Object.setPrototypeOf({ ...options, ...paths }, Object.getPrototypeOf(options));
}
