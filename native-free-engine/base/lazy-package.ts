/** Loads dependencies on first use, so that a program pays only for those that it needs. */
import { closeSync, openSync } from "node:fs";
import { createRequire } from "node:module";
import { devNull } from "node:os";
import type * as Zlib from "node:zlib";
import { isResourceShortage } from "../errors.ts";

/**
 * Returns a function that loads a package once. It throws EMFILE or ENFILE if no file descriptor is
 * free, and can then be called again. `import()` cannot, because Node caches a failed import.
 */
export function lazyPackage<T>(load: () => unknown): () => T {
  let loaded: T | undefined;
  return () => {
    if (loaded !== undefined) return loaded;
    checkFreeDescriptor();
    loaded = load() as T;
    return loaded;
  };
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
