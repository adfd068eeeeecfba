import { expect, test } from "vitest";
import { emptyDigest } from "../../../src/core/quorum/read-replies.ts";
import { lastReadStep } from "../../../src/core/quorum/read-step.ts";

const quorum = { size: 1, owners: [1, 2], isStrict: false, pendingOwners: [], pendingSize: 0 };
const emptyReply = { state: "answered", replicaState: "catching-up", digest: emptyDigest };
const fallback = { ...emptyReply, node: 3, isOwner: false };
const failedOwner = (node, failure) => ({ node, isOwner: true, state: "failed", failure });

test("a fallback node's empty reply does not answer for a damaged owner and one that is down", () => {
  const down = failedOwner(2, "NOT_READY");
  expect(lastReadStep([failedOwner(1, "NOT_READY"), down, fallback], quorum)).toBe("answer-weakly");
  expect(lastReadStep([failedOwner(1, "CORRUPTION"), down, fallback], quorum)).toBe("fail");
});
