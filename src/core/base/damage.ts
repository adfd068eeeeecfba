/** Reports of damaged tables and blob files, and of the scrub that finds them. */

/** A damaged table or blob file whose data has not been restored. */
export interface DamagedTable {
  /** The file's name in the data directory. A quarantine moves it to `lost/`. */
  readonly file: string;
  readonly problem: string;
  /**
   * `detected`: not quarantined yet. `rebuilding`: replicas are refilling the unreadable keys.
   * `lost`: no other replica has them.
   */
  readonly state: "detected" | "rebuilding" | "lost";
}

/** Whether the keys that a partition lost on this node have been copied from other replicas. */
export type RefillState = "rebuilding" | "done" | "no-other-replica";

/** `accept-loss` clears the reports of lost data, then starts a scrub as `start` does. */
export type ScrubAction = "start" | "poll" | "accept-loss";

export interface ScrubProgress {
  readonly isRunning: boolean;
  readonly tables: number;
  /** Absent in the report of a node older than 0.3.0. */
  readonly blobFiles?: number;
  readonly bytes: number;
  /** The damage that this scrub found. It may already be repaired. */
  readonly problems: readonly Omit<DamagedTable, "state">[];
  /** Why the scrub did not finish, or null. */
  readonly failure: string | null;
}

export interface ScrubReport extends ScrubProgress {
  readonly damagedTables: readonly DamagedTable[];
}
