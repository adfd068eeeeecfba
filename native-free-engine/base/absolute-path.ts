/** Makes paths absolute, so that a later `process.chdir` cannot redirect a running operation. */
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { argumentError, EngineError } from "../errors.ts";
import { parseLocation } from "./location.ts";

/** `T`, in which each of the paths `Fields` may also be a `file:` URL. */
export type WithFileUrls<T, Fields> = { [F in keyof T]: F extends Fields ? T[F] | URL : T[F] };

/**
 * Returns a location's absolute path. Throws INVALID_ARGUMENT for an ambiguous location. Returns an empty
 * string or another type as is, for later validation.
 */
export function absolutePath(location: string | URL): string {
  if (isUrl(location)) return pathOfUrl(location);
  if (typeof location !== "string" || location === "") return location;
  const parsed = parseLocation(location);
  if ("problem" in parsed) throw argumentError(parsed.problem);
  const { path } = parsed;
  try {
    return resolve(path);
  } catch (cause) {
    const problem = `cannot resolve ${path}: the working directory is not accessible`;
    throw new EngineError("DIRECTORY_INVALID", `${problem}; use an absolute path`, { cause });
  }
}

/** `instanceof` fails for the URL class of a test environment such as jsdom. */
export function isUrl(value: unknown): value is URL {
  return Object.prototype.toString.call(value) === "[object URL]";
}

function pathOfUrl({ href, protocol }: URL): string {
  try {
    return resolve(fileURLToPath(href));
  } catch {
    // Node's error can hold the whole URL, with its token.
    const given = protocol === "file:" ? "one with a host or an invalid path" : "another scheme";
    throw argumentError(
      `a location must be a path or a local file: URL, got ${given}; for a cluster, use connect()`,
    );
  }
}

/** Returns a copy of `options` in which the paths in `fields` are absolute. */
export function withAbsolutePaths<T>(
  options: WithFileUrls<T, keyof T>,
  fields: readonly (keyof T)[],
): T {
  if (typeof options !== "object" || options === null || Array.isArray(options))
    return options as T;
  const present = fields.filter((field) => options[field] !== undefined);
  const paths = Object.fromEntries(
    present.map((field) => [field, absolutePath(options[field] as string | URL)]),
  );
  // Keep the prototype: settings may be inherited from an object of defaults.
  return Object.setPrototypeOf({ ...options, ...paths }, Object.getPrototypeOf(options));
}
