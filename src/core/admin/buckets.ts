/**
 * Admin commands that manage bucket settings. Each returns the full bucket list. A command
 * that changes a bucket waits until every live node has installed the new ring, so that all
 * coordinators apply the new properties to later writes.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Result } from "../commands.ts";
import type { Propose } from "../node-context.ts";
import {
  type BucketUpdate,
  createBucket,
  removeBucket,
  setBucket,
} from "../ring/bucket-changes.ts";
import { resolverNames, validateBucketName } from "../ring/buckets.ts";
import type { RingView } from "../ring/ring.ts";
import type { RingState } from "../ring/ring-state.ts";
import { type AdminArguments, type AdminHandler, json, requireProtocol2 } from "./handler.ts";

export interface BucketDeps {
  ring(): RingView;
  readonly propose: Propose;
  /** Lists the buckets with data as well as the created ones. */
  readonly listWithData: AdminHandler;
  /** Calls `done` when every live node has installed the epoch, or on timeout. */
  waitForEpoch(epoch: number, done: () => void): void;
}

export function bucketCommands(deps: BucketDeps): Readonly<Record<string, AdminHandler>> {
  const changeHandler =
    (apply: (state: RingState, update: BucketUpdate) => RingState | Failed): AdminHandler =>
    ({ now, deadlineMs, args, answer }) => {
      const update = parseBucketUpdate(args);
      if ("kind" in update) answer(update);
      else {
        const change = (state: RingState): RingState | Failed => apply(state, update);
        const done = (outcome: RingState | Failed): void => {
          if ("kind" in outcome) answer(outcome);
          else deps.waitForEpoch(outcome.epoch, () => answer(bucketListResult(outcome)));
        };
        deps.propose(now, change, done, deadlineMs);
      }
    };
  return {
    "bucket-create": changeHandler(createBucket),
    "bucket-set": changeHandler(setBucket),
    // Removes only the settings. The client deletes the keys (client/drop-bucket.ts).
    "bucket-drop": (request) => {
      const { state } = deps.ring();
      const refusal = requireProtocol2(state);
      if (refusal || request.args["dryRun"] === true)
        request.answer(refusal ?? bucketListResult(state));
      else changeHandler(removeBucket)(request);
    },
    "bucket-list": (request) => {
      if (request.args["withData"] === true) deps.listWithData(request);
      else request.answer(bucketListResult(deps.ring().state));
    },
  };
}

function bucketListResult({ epoch, buckets }: RingState): Result {
  return json({ epoch, buckets });
}

/** Parses bucket arguments and checks their types. ring/bucket-changes.ts checks the ranges. */
function parseBucketUpdate({ name, r, w, resolver, ttlMs }: AdminArguments): BucketUpdate | Failed {
  const invalid = (why: string): Failed => failed("INVALID_ARGUMENT", why);
  if (typeof name !== "string") return invalid("a bucket name is required");
  const problem = validateBucketName(name);
  if (problem !== undefined) return invalid(problem);
  if (!isOptionalNumber(r) || !isOptionalNumber(w) || !isOptionalNumber(ttlMs)) {
    return invalid("bucket properties r, w and ttlMs must be numbers");
  }
  const known = resolverNames.find((one) => one === resolver);
  if (resolver === undefined || known !== undefined) return { name, r, w, resolver: known, ttlMs };
  return invalid(`resolver must be one of ${resolverNames.join(", ")}`);
}

function isOptionalNumber(value: unknown): value is number | undefined {
  return value === undefined || typeof value === "number";
}
