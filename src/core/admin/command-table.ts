/**
 * One entry for each admin command: who may run it, whether it is audited, the protocol that it
 * needs, and its handler. The handler determines the reply type, which kvctl and the HTTP API use.
 */

import { failed } from "../../model/base/failure.ts";
import type { NodeId } from "../../model/base/ids.ts";
import { topLimitMax } from "../../model/base/limits.ts";
import { setBucket } from "../../model/ring/bucket-changes.ts";
import { rebalancing } from "../../model/ring/features.ts";
import { withoutReplicaEpochs } from "../../model/ring/replica-epochs.ts";
import type { ActivityReply } from "../../protocol/admin/activity.ts";
import type { BucketListing, BucketSettings } from "../../protocol/admin/buckets.ts";
import { scannedBucketsOf } from "./bucket-listing.ts";
import {
  bucketSettingsOf,
  changeBucket,
  confirmBucket,
  dropBucket,
  handleCreateBucket,
} from "./buckets.ts";
import { handleBindCertificate } from "./certificates.ts";
import type { CheckpointReply } from "./checkpoint.ts";
import { type AdminCommandEntry, local, serverCommand, survey } from "./command-entry.ts";
import type { AdminRequest } from "./handler.ts";
import { locateKey, parseKeyArguments, versionsReply } from "./key-queries.ts";
import { listBuckets } from "./list-buckets.ts";
import {
  changeMember,
  handleAbort,
  handleCommit,
  handleJoin,
  handlePlan,
  handleRebalance,
  handleRingForce,
} from "./membership.ts";
import { openSnapshot } from "./open-snapshot.ts";
import { transfersReply } from "./report.ts";
import { scanBuckets } from "./scan-buckets.ts";
import { snapshotCoverageOf } from "./snapshot-coverage.ts";
import { buildStatus } from "./status.ts";
import { selectMembers, storageReply } from "./storage.ts";
import type { ScriptsAnswer } from "./survey-schema.ts";
import { parseQuestion, previousStatusOf } from "./survey-schema.ts";
import { topReply } from "./top.ts";

/** A snapshot delays the writes of all consistent buckets, and a lock has the values of other keys. */
const snapshotAccess = { role: "read", unscopedAction: "use snapshots" } as const;

const adminCommands = {
  // The cluster's state.
  status: {
    role: "read",
    run: survey({
      question: ({ args }) => ({
        ask: "state",
        partitions: previousStatusOf(args)?.differing,
        withUsage: args["withUsage"] !== false,
        // A backup needs the report of every node, so the caller must ask for this.
        skipSlowNodes: args["skipSlowNodes"] === true,
      }),
      reply: (reports, { deps, args, question }) =>
        buildStatus(deps, reports, previousStatusOf(args), question.withUsage),
    }),
  },
  activity: {
    role: "read",
    run: survey({
      question: ({ args }) =>
        parseQuestion("activity", { lastMs: args["lastMs"] }) ??
        failed("INVALID_ARGUMENT", '"lastMs" must be a number of milliseconds'),
      reply: (reports, { args }): ActivityReply => ({
        nodes: byNode(reports).map(({ node, samples, events }) =>
          args["withEvents"] === false ? { node, samples } : { node, samples, events },
        ),
      }),
    }),
  },
  ring: {
    role: "read",
    joiningNode: "allowed",
    run: local((deps) => withoutReplicaEpochs(deps.ring().state)),
  },
  sizes: {
    role: "read",
    run: survey({
      question: () => ({ ask: "state" }),
      reply: (reports) => ({ nodes: byNode(reports).map(({ node, bytes }) => ({ node, bytes })) }),
    }),
  },
  hints: {
    role: "admin",
    run: survey({
      question: () => ({ ask: "state" }),
      reply: (reports) => ({
        hints: [...reports].flatMap(([holder, { hints }]) =>
          hints.map(({ target, keys }) => ({ holder, target, keys })),
        ),
      }),
    }),
  },
  transfers: {
    role: "admin",
    run: survey({
      question: () => ({ ask: "transfers" }),
      reply: (reports, { deps }) => transfersReply(deps.ring().state, reports),
    }),
  },
  "transfer-rate": {
    role: "admin",
    audit: true,
    run: survey({
      question: ({ args }) =>
        parseQuestion("transfer-rate", { bytesPerSecond: args["bytesPerSecond"] }) ??
        failed("INVALID_ARGUMENT", '"bytesPerSecond" must be a whole number, or 0 for no limit'),
      reply: (answers, { recipients }) => ({
        missing: recipients.map(({ id }) => id).filter((id) => !answers.has(id)),
      }),
    }),
  },
  cleanup: {
    role: "admin",
    run: survey({
      question: () => ({ ask: "cleanup" }),
      reply: (reports) => ({ nodes: byNode(reports) }),
    }),
  },
  // The reply also has the counters of the process, the requests and the engine.
  stats: serverCommand<{ readonly node: NodeId }>({ role: "admin" }),

  // Keys.
  top: {
    role: "read",
    run: survey({
      question: ({ args: { bucket, limit = 100, scopes } }) =>
        parseQuestion("top", { bucket, limit, scopes }) ??
        failed(
          "INVALID_ARGUMENT",
          `"bucket" must be a bucket's name, and "limit" an integer from 1 to ${topLimitMax}`,
        ),
      reply: (answers, { deps, recipients, question }) =>
        topReply(deps, recipients, answers, question.limit),
    }),
  },
  locate: { role: "admin", run: local(locateKey) },
  versions: {
    role: "admin",
    run: survey({
      question: ({ args }) => parseKeyArguments("versions", args),
      reply: (reports, { deps, question }) => versionsReply(deps.ring(), question, byNode(reports)),
    }),
  },
  "scan-buckets": { role: "read", unscopedAction: "scan all buckets", run: scanBuckets },
  "scanned-buckets": {
    role: "read",
    unscopedAction: "scan all buckets",
    run: survey({
      question: () => ({ ask: "buckets" }),
      reply: (reports, { deps }) => scannedBucketsOf(deps.ring().state, reports),
    }),
  },
  "snapshot-coverage": {
    ...snapshotAccess,
    run: survey({
      question: () => ({ ask: "buckets" }),
      reply: (reports, { deps }) => snapshotCoverageOf(deps.ring(), deps.w, reports),
    }),
  },
  "snapshot-open": { ...snapshotAccess, run: openSnapshot },
  "snapshot-renew": { ...snapshotAccess, run: snapshotSurvey("renew") },
  "snapshot-close": { ...snapshotAccess, run: snapshotSurvey("close") },

  // Maintenance.
  repair: {
    role: "admin",
    audit: true,
    run: survey({
      question: ({ args }) =>
        parseQuestion("repair", { partitions: args["partitions"] }) ??
        failed("INVALID_ARGUMENT", '"partitions" must be a list of partition numbers'),
      reply: (reports, { question }) => ({
        nodes: byNode(reports),
        partitions: question.partitions,
      }),
    }),
  },
  storage: { role: "admin", run: storageSurvey({ compact: false }) },
  compact: { role: "admin", audit: true, run: storageSurvey({ compact: true }) },
  scrub: { role: "admin", audit: true, run: scrubSurvey("start") },
  "scrub-progress": { role: "admin", run: scrubSurvey("poll") },
  checkpoint: {
    role: "admin",
    audit: true,
    run: (deps, request: AdminRequest<CheckpointReply>) => deps.createCheckpoint(request),
  },

  // Membership. Clients may not run `join`, because its reply contains the context signing keys.
  // The server validates a join, passes it to `run`, and adds the keys to the reply.
  join: serverCommand({ role: "node", joiningNode: "allowed", audit: true, run: handleJoin }),
  // A removed node learns of its removal from this reply (server/membership/ring-report.ts).
  "ring-record": serverCommand<{ readonly ring: string }>({
    role: "read",
    joiningNode: "even-if-revoked",
  }),
  plan: { role: "admin", run: handlePlan },
  leave: { role: "admin", audit: true, needsVoter: true, run: changeMember("leave") },
  remove: { role: "admin", audit: true, needsVoter: true, run: changeMember("remove") },
  weight: { role: "admin", audit: true, needsVoter: true, run: changeMember("weight") },
  rebalance: {
    role: "admin",
    audit: true,
    needsVoter: true,
    feature: rebalancing,
    run: handleRebalance,
  },
  commit: { role: "admin", audit: true, needsVoter: true, run: handleCommit },
  abort: { role: "admin", audit: true, needsVoter: true, run: handleAbort },
  "ring-force": { role: "admin", audit: true, run: handleRingForce },

  // Credentials.
  "bind-certificate": { role: "internal", run: handleBindCertificate },
  "rotate-context-key": serverCommand<{ readonly number: number }>({ role: "admin", audit: true }),

  // Redis.
  "share-scripts": {
    role: "internal",
    run: (deps, request: AdminRequest<ScriptsAnswer>) => deps.shareScripts(request),
  },

  // Buckets.
  "bucket-list": {
    role: "read",
    run: (deps, request: AdminRequest<BucketSettings | BucketListing>) => {
      if (request.args["withData"] === true) listBuckets(deps, request);
      else request.answer(bucketSettingsOf(deps.ring().state));
    },
  },
  "bucket-create": { role: "admin", audit: true, needsVoter: true, run: handleCreateBucket },
  "bucket-confirm": { role: "read", run: confirmBucket },
  "bucket-set": { role: "admin", audit: true, needsVoter: true, run: changeBucket(setBucket) },
  "bucket-drop": {
    role: "admin",
    unscopedAction: "drop buckets",
    audit: true,
    needsVoter: true,
    run: dropBucket,
  },

  // Reports of the jobs that clients run (job-report.ts).
  "audit-backup-create": serverCommand<object>({ role: "read" }),
  "audit-backup-restore": serverCommand<object>({ role: "write" }),
  "audit-bucket-drop": serverCommand<object>({ role: "admin" }),
} satisfies Record<string, AdminCommandEntry>;

type AdminCommands = typeof adminCommands;

export type AdminCommandName = keyof AdminCommands;

export type ServerCommandName = {
  [Name in AdminCommandName]: AdminCommands[Name] extends { isServerCommand: true } ? Name : never;
}[AdminCommandName];

export type AdminReply<Name extends AdminCommandName> =
  AdminCommands[Name] extends AdminCommandEntry<infer Reply> ? Reply : never;

/** Returns the entry of a command. An unknown command needs the admin role and has no handler. */
export function adminCommandEntry(name: string): AdminCommandEntry {
  const entries: Readonly<Record<string, AdminCommandEntry>> = adminCommands;
  return Object.hasOwn(entries, name) ? entries[name]! : { role: "admin" };
}

function storageSurvey({ compact }: { compact: boolean }) {
  return survey({
    question: () => ({ ask: "storage", compact }),
    recipients: ({ state, args }) => selectMembers(state, args["node"]),
    reply: (reports, { recipients }) => storageReply(recipients, reports),
  });
}

function snapshotSurvey(step: "renew" | "close") {
  return survey({
    question: ({ args, state }) =>
      parseQuestion("snapshot", { step, id: args["id"], epoch: state.epoch }) ??
      failed("INVALID_ARGUMENT", '"id" must be the number that "snapshot-open" returned'),
    reply: () => ({}),
  });
}

function scrubSurvey(action: "start" | "poll") {
  return survey({
    question: ({ args }) => ({
      ask: "scrub",
      action: action === "start" && args["acceptLoss"] === true ? "accept-loss" : action,
    }),
    reply: (reports, { recipients }) => ({
      nodes: byNode(reports),
      unreachable: recipients.map(({ id }) => id).filter((node) => !reports.has(node)),
    }),
  });
}

/** Lists the answers in order of node ID, and adds the ID to each. */
function byNode<Answer>(answers: ReadonlyMap<NodeId, Answer>): ({ node: NodeId } & Answer)[] {
  return [...answers].sort(([a], [b]) => a - b).map(([node, answer]) => ({ node, ...answer }));
}
