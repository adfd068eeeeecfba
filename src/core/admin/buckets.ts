/**
 * Admin commands that create, update and list buckets. Each returns the full bucket list. A change
 * waits until every live node has installed its epoch, so that later writes use the new properties
 * on any coordinator.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Result } from "../commands.ts";
import type { Propose } from "../node-context.ts";
import { type BucketWish, createBucket, setBucket } from "../ring/bucket-changes.ts";
import { faultOfBucketName, resolverNames } from "../ring/buckets.ts";
import type { RingView } from "../ring/ring.ts";
import type { RingState } from "../ring/ring-state.ts";
import { type Given, json, type Run } from "./handler.ts";

export interface BucketParts {
  ring(): RingView;
  readonly propose: Propose;
  /** Calls `done` when every live node has installed the epoch, or on timeout. */
  everywhere(epoch: number, done: () => void): void;
}

export function bucketCommands(parts: BucketParts): Readonly<Record<string, Run>> {
  const changing =
    (make: (state: RingState, wish: BucketWish) => RingState | Failed): Run =>
    ({ now, deadlineMs, given, answer }) => {
      const wish = wishIn(given);
      if ("kind" in wish) answer(wish);
      else {
        const change = (state: RingState): RingState | Failed => make(state, wish);
        const done = (outcome: RingState | Failed): void => {
          if ("kind" in outcome) answer(outcome);
          else parts.everywhere(outcome.epoch, () => answer(answerOf(outcome)));
        };
        parts.propose(now, change, done, deadlineMs);
      }
    };
  return {
    "bucket-create": changing(createBucket),
    "bucket-set": changing(setBucket),
    "bucket-list": ({ answer }) => answer(answerOf(parts.ring().state)),
  };
}

function answerOf({ epoch, buckets }: RingState): Result {
  return json({ epoch, buckets });
}

/** Checks types only. The ring change checks the ranges, because they depend on n. */
function wishIn({ name, r, w, resolver, ttlMs }: Given): BucketWish | Failed {
  const invalid = (why: string): Failed => failed("INVALID_ARGUMENT", why);
  if (typeof name !== "string") return invalid("a bucket name is required");
  const fault = faultOfBucketName(name);
  if (fault !== undefined) return invalid(fault);
  if (!isNumber(r) || !isNumber(w) || !isNumber(ttlMs)) {
    return invalid("bucket properties r, w and ttlMs must be numbers");
  }
  const known = resolverNames.find((one) => one === resolver);
  if (resolver === undefined || known !== undefined) return { name, r, w, resolver: known, ttlMs };
  return invalid(`resolver must be one of ${resolverNames.join(", ")}`);
}

function isNumber(value: unknown): value is number | undefined {
  return value === undefined || typeof value === "number";
}
