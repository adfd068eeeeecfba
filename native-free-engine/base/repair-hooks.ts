/** The engine's calls to online table repair. Only a node's database has hooks. */

export interface RepairHooks {
  /** Reports the message of a failed table read. Returns true if a quarantine will follow. */
  report(problem: string): boolean;
  /** Runs before a memtable is written to a table. Never rejects. */
  beforeFlush(): Promise<void>;
  /** Runs while the engine can still be read. Never rejects. */
  beforeClose(): Promise<void>;
}
