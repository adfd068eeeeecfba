/**
 * Converts the arguments of abstract-level's `_get`, `_put` and similar methods to engine options.
 * abstract-level has already encoded the keys and reduced each encoding to a `StorageFormat`.
 */

import type { AbstractSnapshot } from "abstract-level";
import type { BytesInput, PutOptions, Range, ReadOptions, WriteOptions } from "../api.ts";
import { isUrl } from "../base/absolute-path.ts";
import { argumentError } from "../errors.ts";
import { type LevelData, type StorageFormat, toBytesInput } from "./formats.ts";
import { unwrapSnapshot } from "./resources.ts";

export interface LevelReadRequest {
  readonly snapshot?: AbstractSnapshot | undefined;
  readonly valueEncoding: StorageFormat;
}

export interface LevelRangeRequest extends Range {
  readonly reverse: boolean;
  /** -1 means no limit. */
  readonly limit: number;
  readonly snapshot?: AbstractSnapshot | undefined;
}

/** One batch operation. It is safe to modify, because abstract-level passes a copy. */
export type LevelOperation =
  | { readonly type: "put"; key: LevelData; value: LevelData; readonly ttlMs?: number | undefined }
  | { readonly type: "del"; key: LevelData };

const noSnapshot: ReadOptions = {};

export function toReadOptions(request: { snapshot?: AbstractSnapshot | undefined }): ReadOptions {
  const snapshot = unwrapSnapshot(request);
  return snapshot === undefined ? noSnapshot : { snapshot };
}

/** Drops encodings and other options that the engine would reject as unknown. */
export function toWriteOptions({ sync }: WriteOptions): WriteOptions | undefined {
  return sync === undefined || sync === null ? undefined : { sync };
}

export function toPutOptions({ sync, ttlMs }: PutOptions): PutOptions | undefined {
  return sync === undefined && ttlMs === undefined ? undefined : { sync: sync ?? undefined, ttlMs };
}

export function toRange({ gt, gte, lt, lte }: LevelRangeRequest): Range {
  return { gt: toBound(gt), gte: toBound(gte), lt: toBound(lt), lte: toBound(lte) };
}

export function validateLocation(location: unknown): void {
  if (typeof location === "string" ? location === "" : !isUrl(location)) {
    throw argumentError(
      "location must be the path of a directory, as a non-empty string or a file: URL",
    );
  }
}

export function validateBounds(start: unknown, end: unknown): void {
  if (start === undefined || end === undefined) {
    throw argumentError("the start and end arguments are required");
  }
}

function toBound(key: LevelData | undefined): BytesInput | undefined {
  return key === undefined ? undefined : toBytesInput(key);
}
