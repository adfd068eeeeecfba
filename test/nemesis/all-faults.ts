/** All nemesis faults. The `--only` and `--without` flags select faults from this list. */
import { fullDisk, fullRack, powerCut, slowDisk } from "./disk-faults.ts";
import type { NemesisFault } from "./fault.ts";
import { join, leave, wipe } from "./membership-faults.ts";
import { corruption, halfOpen, networkPartition, packetLoss, slowLinks } from "./network-faults.ts";
import { descriptorLimit, kill, killAll, pause, stop } from "./process-faults.ts";

export const allFaults: readonly NemesisFault[] = [
  kill,
  killAll,
  stop,
  pause,
  descriptorLimit,
  networkPartition,
  slowLinks,
  halfOpen,
  corruption,
  packetLoss,
  fullDisk,
  fullRack,
  powerCut,
  slowDisk,
  join,
  leave,
  wipe,
];
