/** Builds the commands of one key from a call's options. Each function throws if an option is invalid. */

import type { Key } from "../model/base/key.ts";
import { noOperations } from "../model/versions/operations.ts";
import type { CommandOf, PutCommand, UpdateCommand } from "../protocol/commands.ts";
import { checkedQuorum } from "./arguments.ts";
import { newOperation } from "./operation-ids.ts";
import { type Expiry, wireExpiryOf } from "./writes.ts";

export interface QuorumOptions {
  readonly r?: number | undefined;
  readonly w?: number | undefined;
  readonly strict?: boolean | undefined;
  readonly trace?: boolean | undefined;
}

/** The fields of a write that depend on its sender, and not on the call's options. */
export interface WriteAttempt extends Pick<PutCommand, "deadlineMs" | "sent" | "reservationId"> {
  /** True if the sender repeats a set or a patch under a higher operation ID when a node asks for one. */
  readonly renewsId?: boolean;
}

export function getCommand(
  key: Key,
  options: QuorumOptions,
  read: Pick<CommandOf<"get">, "deadlineMs" | "watermark" | "atOwner" | "reservation">,
): CommandOf<"get"> {
  return {
    kind: "get",
    key,
    r: checkedQuorum("r", options.r),
    strict: options.strict === true,
    deadlineMs: read.deadlineMs,
    trace: options.trace === true,
    watermark: read.watermark,
    atOwner: read.atOwner,
    reservation: read.reservation,
  };
}

/** An undefined value deletes. The command has no context: a signed context is sent beside it. */
export function putCommand(
  key: Key,
  value: Uint8Array | undefined,
  options: QuorumOptions &
    Expiry &
    Pick<PutCommand, "writtenAt" | "readFirst" | "followsExpiry" | "ttlRecord">,
  attempt: WriteAttempt & Pick<PutCommand, "olderSiblings" | "role">,
): PutCommand {
  const { ttlMs, expiresAt } = wireExpiryOf(options);
  return {
    kind: "put",
    key,
    context: undefined,
    value,
    ttlMs,
    expiresAt,
    olderSiblings: attempt.olderSiblings,
    writtenAt: options.writtenAt,
    readFirst: options.readFirst,
    followsExpiry: options.followsExpiry,
    ttlRecord: options.ttlRecord,
    reservationId: attempt.reservationId,
    role: attempt.role,
    sent: attempt.sent,
    operation: newOperation(),
    earlierIds: attempt.renewsId && options.readFirst ? noOperations : undefined,
    w: checkedQuorum("w", options.w),
    strict: options.strict === true,
    deadlineMs: attempt.deadlineMs,
    trace: options.trace === true,
  };
}

export function updateCommand(
  key: Key,
  update: UpdateCommand["update"],
  options: QuorumOptions,
  attempt: WriteAttempt,
): UpdateCommand {
  const isOrderedById = update.kind === "patch" || update.kind === "set";
  return {
    kind: "update",
    key,
    update,
    operation: newOperation(),
    earlierIds: attempt.renewsId && isOrderedById ? noOperations : undefined,
    sent: attempt.sent,
    reservationId: attempt.reservationId,
    r: checkedQuorum("r", options.r),
    w: checkedQuorum("w", options.w),
    strict: options.strict === true,
    deadlineMs: attempt.deadlineMs,
    trace: options.trace === true,
  };
}
