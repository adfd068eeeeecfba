/** Describes the keys that a quarantine could not keep. */
import type { HalfOpenRange } from "../manifest/lost-keys.ts";
import type { TableFilter } from "../sstable/bloom-filter.ts";

/** A key range in which a file had entries that can no longer be read. */
export interface LostRange extends HalfOpenRange {
  /** The table's Bloom filter, if it is intact. It rules out most other keys of the range. */
  readonly filter: TableFilter | undefined;
}
