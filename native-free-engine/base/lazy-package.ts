/** Loads dependencies on first use, so that a program pays only for those that it needs. */
import { closeSync, openSync } from "node:fs";
import { createRequire } from "node:module";
import { devNull } from "node:os";
import type * as Zlib from "node:zlib";
import { errorMessage, hasCode, isResourceShortage } from "../errors.ts";
import { packageChangedAdvice } from "./build-id.ts";
import { clearTimeout, setTimeout } from "./real-timers.ts";

/** A short script exits before this time, and so does not pay for a preload. */
export const preloadDelayMs = 1_000;

/**
 * Returns a function that loads a package once. It throws EMFILE or ENFILE if no file descriptor is
 * free, and can then be called again. `import()` cannot, because Node caches a failed import.
 */
export function lazyPackage<T>(load: () => unknown): () => T {
  let loaded: T | undefined;
  return () => {
    if (loaded !== undefined) return loaded;
    checkFreeDescriptor();
    try {
      loaded = load() as T;
    } catch (error) {
      rethrowLoadFailure(error);
    }
    return loaded;
  };
}

/**
 * Loads code that a running process may need later. By then, `npm ci` or an upgrade may have removed
 * its files, or no file descriptor may be free. Returns a function that cancels the load.
 */
export function preloadSoon(load: () => unknown): () => void {
  const timer = setTimeout(async () => {
    try {
      await load();
    } catch {
      // The first use tries again, and reports the error.
    }
  }, preloadDelayMs).unref();
  return () => clearTimeout(timer);
}

/** ENOENT means that Node had resolved the file before it was removed. */
const missingFileCodes = ["ERR_MODULE_NOT_FOUND", "MODULE_NOT_FOUND", "ENOENT"];

/** Adds a remedy to the error of an `import` or `require` that did not find a file. */
export function explainLoadFailure(cause: unknown): unknown {
  const code = missingFileCodes.find((one) => hasCode(cause, one));
  if (code === undefined) return cause;
  const [problem] = errorMessage(cause).split("\n", 1);
  return Object.assign(new Error(`${problem}; ${packageChangedAdvice}`, { cause }), { code });
}

export function rethrowLoadFailure(error: unknown): never {
  throw explainLoadFailure(error);
}

/**
 * Call it with a literal name from `lazyPackages` in bin/build.mjs. The build replaces each call
 * with one that an application's bundler can follow.
 */
export function requirePackage(name: string): unknown {
  return createRequire(import.meta.url)(name);
}

let zlibModule: typeof Zlib | undefined;

/** A built-in module needs no file descriptor. */
export function zlib(): typeof Zlib {
  zlibModule ??= process.getBuiltinModule("node:zlib");
  return zlibModule;
}

/** If `require` cannot open a package.json, Node treats the file as missing from then on. */
function checkFreeDescriptor(): void {
  try {
    closeSync(openSync(devNull, "r"));
  } catch (error) {
    if (isResourceShortage(error)) throw error;
  }
}
