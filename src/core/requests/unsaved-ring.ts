/**
 * A node installs a ring only after saving it, and ring changes do not wait for an unhealthy disk.
 * Meanwhile, the node refuses the requests that need the new ring, so that clients try another node.
 */
import { type Failed, failed } from "../base/failure.ts";
import type { HealthView } from "../base/health.ts";
import { type Command, isKeyCommand } from "../commands.ts";
import { findBucket } from "../ring/buckets.ts";
import { consistentBucketsOf } from "../ring/consistent-buckets.ts";
import type { RingView } from "../ring/ring.ts";
import type { RingState } from "../ring/ring-state.ts";

export function checkUnsavedRing(
  command: Command,
  installed: RingView,
  unsaved: RingState,
  health: HealthView,
): Failed | undefined {
  if (!isKeyCommand(command)) return undefined;
  const { bucket } = command.key;
  if (consistentBucketsOf(installed.state).has(bucket)) return undefined;
  const isStalled = health.causeOf(installed.self) === "stalled-disk";
  // A strict read counts no reply from a newer epoch.
  const wouldTimeOut = isStalled && command.kind === "get" && command.strict && !command.atOwner;
  // The bucket may have been dropped and created again. An lww bucket refuses increments.
  const isLwwIn = (ring: RingState): boolean => findBucket(ring, bucket)?.resolver === "lww";
  const wouldRefuse =
    command.kind === "update" &&
    command.update.kind === "increment" &&
    isLwwIn(installed.state) &&
    !isLwwIn(unsaved);
  if (!wouldTimeOut && !wouldRefuse && !consistentBucketsOf(unsaved).has(bucket)) return undefined;
  const problem = `node ${installed.self} is waiting for its disk to save the latest ring`;
  return failed("NOT_READY", `${problem}; retry on another node`);
}
