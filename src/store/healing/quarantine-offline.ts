/**
 * Prepares the salvage of a stopped node that has the only copy of its keys. A salvage alone could
 * lose the node's metadata, or bring back values that a damaged block had overwritten or deleted.
 * A quarantine prevents both.
 */
import { isEngineError } from "../../../native-free-engine/index.ts";
import { openLocalEngine } from "../../../native-free-engine/online-repair.ts";
import { Healer } from "./healer.ts";

/** Does nothing if the WAL, the manifest or the copy of the metadata is damaged too. */
export async function quarantineOffline(directory: string): Promise<void> {
  const healer = new Healer({ warn() {}, error() {} });
  const { repair } = healer;
  try {
    const options = { createIfMissing: false, formatVersion: 1 } as const;
    const engine = await openLocalEngine(directory, options, repair, { opensLazily: true });
    try {
      if (!healer.hasSoleCopies) return;
      for (const file of repair.files) await file.scrub(async () => {});
      await healer.recover(engine);
    } finally {
      await engine.close();
    }
  } catch (error) {
    if (!isEngineError(error, "CORRUPTION") && !isEngineError(error, "DATABASE_MISSING"))
      throw error;
  }
}
