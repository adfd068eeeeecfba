/** Reads that allocate no promise unless they must wait for a slow disk. Not part of the public API. */

import type { Snapshot } from "../api.ts";
import type { ByteRange } from "../base/lookup-result.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import type { RawCursor } from "../iterator/raw-cursor.ts";

/** Keys of the methods. Symbols keep them out of the engine's public names. */
export const directGet = Symbol("directGet");
export const borrowedGet = Symbol("borrowedGet");
export const rawCursor = Symbol("rawCursor");
export const pendingSync = Symbol("pendingSync");
export const acceptedWrites = Symbol("acceptedWrites");
export const lostKeysCheck = Symbol("lostKeysCheck");
export const eventLoopBudget = Symbol("eventLoopBudget");

export interface RawCursorOptions {
  /** The cursor keeps both keys, so the caller must not change them. */
  readonly gte: Uint8Array;
  readonly lt: Uint8Array;
  readonly reverse: boolean;
  readonly snapshot?: Snapshot | undefined;
}

export interface HasDirectGet {
  [directGet](
    key: Uint8Array,
    borrows: boolean,
  ): Uint8Array | undefined | Promise<Uint8Array | undefined>;
  [borrowedGet](
    key: Uint8Array,
    snapshot: Snapshot | undefined,
  ): ByteRange | undefined | Promise<ByteRange | undefined>;
  [rawCursor](options: RawCursorOptions): RawCursor;
  [pendingSync](): Promise<void> | undefined;
  [acceptedWrites](): Promise<boolean>;
  [lostKeysCheck](): boolean;
  readonly [eventLoopBudget]: EventLoopBudget;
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

/**
 * Like `getDirect`, but copies no value. The caller must not change the bytes. It must finish with a
 * synchronous result, both the object and its bytes, before this thread uses any engine again.
 */
export function borrowValue(
  engine: object,
  key: Uint8Array,
  snapshot?: Snapshot,
): ReturnType<HasDirectGet[typeof borrowedGet]> {
  return (engine as HasDirectGet)[borrowedGet](key, snapshot);
}

/** The caller must close the cursor. Closing the engine also closes it. */
export function openRawCursor(engine: object, options: RawCursorOptions): RawCursor {
  return (engine as HasDirectGet)[rawCursor](options);
}

/**
 * Reads show a write before its sync. Returns a promise that resolves when the writes with `sync` that
 * they show now are durable, or undefined if they already are. After a failed sync, it always rejects.
 */
export function pendingSyncOf(engine: object): Promise<void> | undefined {
  return (engine as HasDirectGet)[pendingSync]();
}

/**
 * Waits until every write that the engine has accepted is visible, and durable if it has `sync`. Resolves with
 * false if a write has failed meanwhile. Never rejects.
 */
export function acceptedWritesOf(engine: object): Promise<boolean> {
  return (engine as HasDirectGet)[acceptedWrites]();
}

/** Whether a quarantine has removed keys, whose loss has not been accepted. */
export function hasLostKeys(engine: object): boolean {
  return (engine as HasDirectGet)[lostKeysCheck]();
}

/** Returns the budget with which a caller of these reads bounds its work in one event-loop turn. */
export function budgetOf(engine: object): EventLoopBudget {
  return (engine as HasDirectGet)[eventLoopBudget];
}
