/** A get that allocates no promise unless it must wait for a slow disk. Not part of the public API. */

/** Key of the method. A symbol keeps it out of the engine's public names. */
export const directGet = Symbol("directGet");

export interface HasDirectGet {
  [directGet](
    key: Uint8Array,
    borrows: boolean,
  ): Uint8Array | undefined | Promise<Uint8Array | undefined>;
}

/**
 * Returns the value's bytes, or a promise of them. May throw. Unlike `get`, it never yields to the
 * event loop, so the caller must bound the reads of one turn.
 *
 * With `borrows`, the value of a blob file is not copied. The caller must then not change the bytes, and
 * must finish with them before this thread uses any engine again.
 */
export function getDirect(
  engine: object,
  key: Uint8Array,
  borrows = false,
): ReturnType<HasDirectGet[typeof directGet]> {
  return (engine as HasDirectGet)[directGet](key, borrows);
}
