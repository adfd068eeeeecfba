/** The engine's calls to online table repair. Only a node's database has hooks. */
import type { EngineError } from "../errors.ts";

export interface RepairHooks {
  /** Reports a failed table read. Returns true if a quarantine will follow. */
  report(error: EngineError): boolean;
  /** Runs before a memtable is written to a table. Never rejects. */
  beforeFlush(): Promise<void>;
  /** Runs while the engine can still be read. Never rejects. */
  beforeClose(): Promise<void>;
}
