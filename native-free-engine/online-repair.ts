/** Entry point for cluster nodes, which repair damaged tables online. Not part of the public API. */
export { type PinnedCheckpoint, pinEngineCheckpoint } from "./checkpoint.ts";
export { isDiskFullError } from "./env/disk-space.ts";
export { EventLoopBudget, log2BytesPerWorkUnit } from "./env/event-loop-budget.ts";
export { removeLockSocketAtExit } from "./env/node-disk.ts";
export type { RawCursor } from "./iterator/raw-cursor.ts";
export { omitBlobValues, tombstonesPassedBy } from "./iterator/scan.ts";
export { type HalfOpenRange, type LostKeys, LostKeysError } from "./manifest/lost-keys.ts";
export { openLocalEngine, openVolatileEngine } from "./open-local.ts";
export { PrivateView } from "./open-private.ts";
export {
  acceptedWritesOf,
  borrowValue,
  budgetOf,
  getDirect,
  hasLostKeys,
  openRawCursor,
  pendingSyncOf,
} from "./read/direct-get.ts";
export { summaryFileOf } from "./recovery/summary-file.ts";
export {
  type ScrubbedFile,
  type TableDamage,
  type TableLoss,
  TableRepair,
} from "./repair/table-repair.ts";
export {
  checkSpaceForPut,
  diskSpaceOf,
  lacksSpaceForPut,
  measureUsableSpace,
  reclaimIfLow,
  reclaimSpace,
} from "./write/space-check.ts";
export { stallQueueOf } from "./write/stall-queue.ts";
export { type SyncTimes, syncTimesOf } from "./write/sync-latency.ts";
