/**
 * Reference model of the engine: an immutable map of keys to values. Keys are Latin-1 strings, so
 * string order equals byte order.
 */

export interface Stored {
  readonly value: Uint8Array;
  /** Expiry time in ms, or Infinity. */
  readonly expiry: number;
}

/** The expected contents of the database. The map is immutable, so snapshots can share it. */
export type State = ReadonlyMap<string, Stored>;

/** The expected database contents, and the time that determines which values have expired. */
export interface OracleView {
  readonly state: State;
  readonly time: number;
}

/** A put, or a delete if `stored` is undefined. */
export interface Change {
  readonly key: string;
  readonly stored: Stored | undefined;
}

export interface OracleBounds {
  readonly gt?: string;
  readonly gte?: string;
  readonly lt?: string;
  readonly lte?: string;
  readonly reverse?: boolean;
}

export function withChanges(state: State, changes: readonly Change[]): State {
  const next = new Map(state);
  for (const { key, stored } of changes) {
    if (stored === undefined) next.delete(key);
    else next.set(key, stored);
  }
  return next;
}

export function valueIn({ state, time }: OracleView, key: string): Uint8Array | undefined {
  const stored = state.get(key);
  return stored === undefined || stored.expiry <= time ? undefined : stored.value;
}

/** Visible entries within the bounds, in the direction of the scan. */
export function pairsIn(view: OracleView, bounds: OracleBounds): [string, Uint8Array][] {
  const pairs: [string, Uint8Array][] = [];
  for (const key of [...view.state.keys()].sort(compareStrings)) {
    const value = valueIn(view, key);
    if (value !== undefined && isWithin(key, bounds)) pairs.push([key, value]);
  }
  return bounds.reverse === true ? pairs.reverse() : pairs;
}

/** Whether the key is within the bounds. `gte` takes precedence over `gt`, and `lte` over `lt`. */
export function isWithin(key: string, { gt, gte, lt, lte }: OracleBounds): boolean {
  if (gte !== undefined ? key < gte : gt !== undefined && key <= gt) return false;
  return lte !== undefined ? key <= lte : lt === undefined || key < lt;
}

function compareStrings(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

export function bytesOf(key: string): Uint8Array {
  return new Uint8Array(Buffer.from(key, "latin1"));
}

export function textOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString("latin1");
}

/** Formats up to 24 bytes as hex for error messages. */
export function hexPreview(bytes: string | Uint8Array | undefined): string {
  if (bytes === undefined) return "nothing";
  const all = typeof bytes === "string" ? bytesOf(bytes) : bytes;
  const hex = Buffer.from(all.subarray(0, 24)).toString("hex");
  return all.length > 24 ? `${hex}… (${all.length} bytes)` : `${hex} (${all.length} bytes)`;
}
