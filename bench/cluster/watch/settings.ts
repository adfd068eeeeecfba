/** What the parts of `bench watch` take and return. */

export interface WatchSettings {
  readonly directory: string;
  readonly seconds: number;
  readonly rounds: number;
  readonly warmUpSeconds: number;
  readonly rate: number;
  readonly watches: number;
  readonly idleSeconds: number;
  readonly viewers: number;
  /** The number of keys that the writes overwrite in turn. Default: each write has a new key. */
  readonly hotKeys: number | undefined;
}

/** A table row: a label and its figures. */
export type Row = readonly string[];
