/**
 * The times of a failover. Released clients and nodes use the same values, and the rules for late
 * writes depend on them, so they cannot change.
 */
import { assert } from "../../../native-free-engine/base/assert.ts";

/** New requests avoid a node that has been silent for this long while a reply is due. */
export const unresponsiveMs = 800;
/** A write that cannot be repeated fails after its node has been silent for this long. */
export const silentMsMax = 2 * unresponsiveMs;

/** Allows for the error in a write's estimated send time. */
const lateFraction = 15 / 16;
/** After this delay, the node that forwarded a write may have given up on it. */
export const silentOwnerMs = lateFraction * unresponsiveMs;
/** After this delay, the client may have given up on it. */
export const silentNodeMs = lateFraction * silentMsMax;

/** The interval between the pings of a silent node. */
export const pingIntervalMs = unresponsiveMs / 4;
/** The interval between the ticks of an idle node. */
export const idleTickMs = unresponsiveMs / 4;
/** A longer gap between two events means that the process was paused. */
export const pauseMsMin = 1.25 * idleTickMs;

assert(silentOwnerMs < unresponsiveMs, "a write is late before its forwarder gives up");
assert(silentNodeMs < silentMsMax, "a write is late before its client gives up");
assert(idleTickMs < pauseMsMin, "an idle node does not seem paused");
assert(pauseMsMin < silentOwnerMs, "a node notices a pause that makes a write late");
