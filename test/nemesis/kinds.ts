/** The faults that --only and --without select from. */
import { fullDisk, fullRack, powerCut, slowDisk } from "./faults-of-disks.ts";
import { join, leave, wipe } from "./faults-of-members.ts";
import {
  corruption,
  halfOpen,
  networkPartition,
  packetLoss,
  slowLinks,
} from "./faults-of-network.ts";
import { descriptorLimit, kill, killAll, pause, stop } from "./faults-of-processes.ts";
import type { NemesisFault } from "./kind.ts";

export const allFaults: readonly NemesisFault[] = [
  ...[kill, killAll, stop, pause, descriptorLimit],
  ...[networkPartition, slowLinks, halfOpen, corruption, packetLoss],
  ...[fullDisk, fullRack, powerCut, slowDisk],
  ...[join, leave, wipe],
];
