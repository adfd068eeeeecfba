/**
 * The arguments that abstract-level passes to the private methods, and their conversion to engine
 * options. Keys arrive encoded, and encodings are normalized to a `StorageFormat`.
 */
import type { AbstractSnapshot } from "abstract-level";
import type { BytesInput, PutOptions, Range, ReadOptions, WriteOptions } from "../api.ts";
import { bytesOf, type FormatName, type Shown } from "./formats.ts";
import { snapshotIn } from "./resources.ts";

export interface ReadRequest {
  readonly snapshot?: AbstractSnapshot | undefined;
  readonly valueEncoding: FormatName;
}

export interface RangeRequest {
  readonly gt?: Shown;
  readonly gte?: Shown;
  readonly lt?: Shown;
  readonly lte?: Shown;
  readonly reverse: boolean;
  /** -1 means no limit. */
  readonly limit: number;
  readonly snapshot?: AbstractSnapshot | undefined;
}

/** abstract-level copies each operation, so its key and value may be replaced in place. */
export type Operation =
  | { readonly type: "put"; key: Shown; value: Shown; readonly ttlMs?: number | undefined }
  | { readonly type: "del"; key: Shown };

const current: ReadOptions = {};

export function readOf(request: { snapshot?: AbstractSnapshot | undefined }): ReadOptions {
  const snapshot = snapshotIn(request);
  return snapshot === undefined ? current : { snapshot };
}

/** Drops encodings and other options that the engine would reject as unknown. */
export function writeOf({ sync }: WriteOptions): WriteOptions | undefined {
  return sync === undefined ? undefined : { sync };
}

export function putOf({ sync, ttlMs }: PutOptions): PutOptions | undefined {
  return sync === undefined && ttlMs === undefined ? undefined : { sync, ttlMs };
}

export function rangeOf({ gt, gte, lt, lte }: RangeRequest): Range {
  return { gt: bound(gt), gte: bound(gte), lt: bound(lt), lte: bound(lte) };
}

export function refuseNoLocation(location: unknown): void {
  if (typeof location !== "string" || location === "") {
    throw new TypeError("location must be the path of a directory, as a non-empty string");
  }
}

export function refuseNoBounds(start: unknown, end: unknown): void {
  if (start === undefined || end === undefined) {
    throw new TypeError("the start and end arguments are required");
  }
}

function bound(given: Shown | undefined): BytesInput | undefined {
  return given === undefined ? undefined : bytesOf(given);
}
