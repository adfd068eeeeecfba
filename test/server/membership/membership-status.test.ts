import { expect, test, vi } from "vitest";
import { protocolVersionMax } from "../../../src/model/base/protocol-version.ts";
import {
  MembershipStatus,
  type MembershipStatusDeps,
} from "../../../src/server/membership/membership-status.ts";
import { membersOf, ringOf } from "../../core/harness/rings.ts";

const deps = { self: 1 } as MembershipStatusDeps;
const ringAt = (protocol: number) => ({ ...ringOf(membersOf(1)), protocol });

test("`upgraded` resolves with the first ring that has the newest protocol", async () => {
  const status = new MembershipStatus(ringAt(protocolVersionMax - 1), deps);
  const onUpgraded = vi.fn();
  void status.upgraded.then(onUpgraded);
  await status.joined;
  expect(onUpgraded).not.toHaveBeenCalled();
  status.setRing(ringAt(protocolVersionMax));
  await status.upgraded;
  expect(onUpgraded).toHaveBeenCalledOnce();
});

test("`upgraded` resolves at once if the node starts with the newest protocol", async () => {
  const { upgraded } = new MembershipStatus(ringAt(protocolVersionMax), deps);
  await expect(upgraded).resolves.toBeUndefined();
});
