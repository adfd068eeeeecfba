/** The entries of the exemption table that let a call fail, be degraded or be slow. */
import { keyOf } from "../../../src/model/base/key.ts";
import { deadlineMsDefault } from "../../../src/model/base/limits.ts";
import type { Circumstances } from "./circumstances.ts";
import { faultConditions, type Span, settleMs } from "./conditions.ts";
import type { Exemption } from "./exemptions.ts";
import { isReadThenWrite, isWrite, type KeyCall, mayBeApplied } from "./history.ts";
import { blockersOf, hasFailed, meetsOnlyReadLocks, rivalsOf, unlockMs } from "./rivals.ts";

type Entries = Record<string, Exemption<[Circumstances]>>;

/** Calls succeed, and meet the latency bound, from this long after a fault began. */
export const graceMs = { success: 5_000, completeness: 5_000, latency: 10_000 } as const;
/** With this timeout, a consistent write succeeds from the start of a fault. */
export const patientTimeoutMs = 15_000;
/** Twice the latency bound of an idle cluster. */
const admittedTimeoutMsMin = 600;

/** The nodes and links that do not count towards a majority. A disk below its reserve still counts. */
function unhealthyIn(at: Circumstances): Span[] {
  const faults = at.faults.filter(({ condition }) => condition !== "full");
  // A strict read counts a restarted owner that lacks its hints only after all owners have replied.
  const isStrict = at.call.isStrict && !at.call.bucket?.isConsistent;
  const restarts = isStrict ? at.spansOf("restarting", "catching-up") : at.spansOf("restarting");
  return faults.length === 0 ? [] : [...faults, ...restarts, ...at.spansOf("rebuilding")];
}

/**
 * Counts the whole group of keys, because a rival can wait for a key that this call does not use.
 * Clients send transactions with the same primary to one node, where they need at most two commits.
 */
function rivalCommitCountOf({ call }: Circumstances): number {
  const group = call.bucket?.groups.find((keys) => keys.some((key) => call.keys?.includes(key)));
  if (group === undefined) return 0;
  const seen = new Set<KeyCall["transaction"]>([undefined]);
  let count = 0;
  for (const key of group.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    let groupedCount = 0;
    for (const rival of rivalsOf({ ...call, keys: [key], start: call.start - unlockMs })) {
      if (seen.has(rival.transaction)) continue;
      seen.add(rival.transaction);
      if (rival.operation !== "atomic" || ++groupedCount <= 2) count += 1;
    }
  }
  return count;
}

/** Whether an ordinary write waits for the others at the key's first owner. */
function isQueued({ kind, operation }: KeyCall): boolean {
  return kind !== "set" && kind !== "put" && operation !== "update";
}

function isBusy(at: Circumstances): boolean {
  if (meetsOnlyReadLocks(at.call, at.conditions)) return false;
  return rivalsOf(at.call).some((call) => isWrite(call) || call.transaction);
}

function hasWaitedInClient({ call }: Circumstances): boolean {
  return call.error?.message.includes("earlier calls of this key") === true;
}

/** These apply to every promise. */
export const faultExemptions = {
  "lossy-network": {
    knownLimit: "several-faults",
    applies: ({ faults }) => faults.some(({ fault }) => fault === "lost-frames"),
  },
  "several-faults": {
    knownLimit: "several-faults",
    applies: (at) => at.hasSeveralFaults,
  },
  "no-majority": {
    promise: "Availability",
    applies: (at) => !at.hasMajority(unhealthyIn(at)),
  },
  "rollback-check": {
    knownLimit: "replica-not-ready",
    applies: (at) => {
      const { call, conditions, faults } = at;
      if (call.bucket?.isConsistent === false || at.hasVoterMajority(faults)) return false;
      const lostAt = Math.max(...faults.map(({ from }) => from)) - settleMs;
      const restarts = conditions.during(["down", "restarting"], lostAt, call.end);
      return !at.hasMajority([...unhealthyIn(at), ...restarts]);
    },
  },
  "unhealthy-endpoint": {
    promise: "Availability",
    applies: (at) => {
      const { via } = at.call;
      const unavailable = at.spansOf("unavailable");
      const serving = via?.filter((id) => !unavailable.some(({ node }) => node === id));
      return (
        serving !== undefined && (serving.length === 0 || !at.hasMajority(unhealthyIn(at), serving))
      );
    },
  },
  failover: {
    promise: "Availability",
    applies: (at) => {
      const { call, promise } = at;
      const isPatient = call.timeoutMs >= patientTimeoutMs && call.bucket?.isConsistent === true;
      if (isPatient && promise === "success" && call.keys !== undefined && call.kind !== "clear")
        return false;
      const faults = at.atOwnNodes(at.faults);
      // The client repeats these calls on another node, and one failover fits into their timeout.
      const isRepeatable =
        call.access === "read" || (call.bucket?.isConsistent === false && call.kind === "delete");
      const outlastsFailover =
        at.isSloppy ||
        (promise === "success" && isRepeatable && at.faults.length === 1 && !isBusy(at));
      return faults.some(({ condition, node, from }) => {
        if (outlastsFailover && node !== 0) return false;
        // The peers of a node that stops, or refuses writes, know it at once.
        const isEvident = condition === "down" || condition === "full";
        return (
          call.start < from + (isEvident && promise !== "latency" ? settleMs : graceMs[promise])
        );
      });
    },
  },
  "overload-beside-fault": {
    knownLimit: "overload",
    // A fault elsewhere only adds load to the call's nodes, which may delay the call but not fail it.
    applies: (at) =>
      at.spansOf("overloaded").length > 0 &&
      (at.atOwnNodes(at.faults).length > 0 || at.meetsOwnerChange),
  },
  "new-backlog": {
    knownLimit: "several-faults",
    // No node can measure a limit that its traffic does not reach. The client sends a sloppy call to
    // another node, unless it waits for an earlier call of its key.
    applies: (at) =>
      (!at.isSloppy || hasWaitedInClient(at)) &&
      at.spansOf("backlogged").some(({ from }) => at.call.start < from + graceMs[at.promise]),
  },
} satisfies Entries;

export const failureExemptions = {
  "full-disk": {
    knownLimit: "full-disk",
    applies: (at) => {
      const [{ access, via }, full] = [at.call, at.spansOf("full", "out-of-space")];
      if (full.length === 0 || access === "read" || access === "delete") return false;
      // Fallback nodes keep hints for a full owner, but do not coordinate a write that all owners refuse.
      if (
        at.call.error?.code === "DISK_FULL" &&
        (at.isSloppy ? at.coversLocalOwners(full) : at.coversAllOwners(full))
      )
        return true;
      return (
        (access === "admin" || at.mayHaveCode(/DISK_FULL/)) &&
        !at.hasMajority([...unhealthyIn(at), ...full], via)
      );
    },
  },
  "backup-needs-all": {
    knownLimit: "member-down",
    applies: (at) =>
      at.call.operation === "backup" &&
      unhealthyIn(at).length + at.spansOf("restarting", "rebuilding").length > 0,
  },
  "bucket-creation": {
    knownLimit: "member-down",
    applies: (at) => {
      if (!["create-bucket", "drop-bucket"].includes(at.call.operation)) return false;
      const silent = new Set(
        [...unhealthyIn(at), ...at.spansOf("restarting")].map(({ node }) => node),
      );
      return at.conditions
        .ringsDuring(at.call.start, at.call.end)
        .some(({ n, owners, members, recentRemovals = [] }) => {
          // Beside a silent member, a former member counts as silent until the cluster has been repaired.
          const removed = silent.size > 0 ? recentRemovals.map(({ node }) => node) : [];
          const counted = [...new Set([...silent, ...removed])];
          const countIn = (dc: string, ids: readonly number[]): number =>
            members.filter((one) => one.dc === dc && ids.includes(one.id)).length;
          const hasQuorum = (dc: string): boolean =>
            owners.some((row) => countIn(dc, row) > 0 && countIn(dc, counted) >= countIn(dc, row));
          return counted.length > n >> 1 || members.some(({ dc }) => hasQuorum(dc));
        });
    },
  },
  "vote-recovery": {
    knownLimit: "replica-not-ready",
    applies: (at) => {
      const { error, end } = at.call;
      const [, nodes] = /nodes in vote recovery: ([\d, ]+)/.exec(error?.message ?? "") ?? [];
      // The error names no node if the voter that the recovery waited for has just returned.
      if (/a majority is live now/.test(error?.message ?? "")) {
        const faults = unhealthyIn(at);
        const waiting = at.conditions
          .during(["data-loss"], 0, end)
          .filter((loss) => faults.some((one) => one.node !== loss.node && one.from <= loss.from));
        return !at.hasVoterMajority([...faults, ...waiting]);
      }
      const loss = at.conditions
        .during(["disturbed"], 0, end)
        .find(({ fault }) => fault === "lost-disk");
      if (nodes === undefined || loss === undefined) return false;
      const abstaining = nodes.split(",").map((node) => ({ ...loss, node: Number(node) }));
      return !at.hasVoterMajority([...unhealthyIn(at), ...abstaining]);
    },
  },
  "script-holder": {
    knownLimit: "member-down",
    // A node that is cut off still accepts a script, and then has its only copy.
    applies: (at) => {
      const isUnhealthy = (id: number): boolean =>
        unhealthyIn(at).some(({ node, peer }) => node === id || peer === id);
      return at.mayHaveCode(/^NOT_FOUND/) && at.call.scriptHolders?.every(isUnhealthy) === true;
    },
  },
  "short-gc-wait": {
    knownLimit: "unknown-outcome",
    // A burst can make a leader unhealthy without a fault. Its writes are then resolved, but not cancelled.
    applies: (at) =>
      2 * at.call.timeoutMs > at.conditions.gcRestMs &&
      at.meetsBurst &&
      at.call.error?.message.includes("became unhealthy before it replied") === true,
  },
  "earlier-call": {
    knownLimit: "waiting-call",
    // A client keeps the order of a key's calls. An earlier one with a longer timeout can outlast this call.
    applies: (at) =>
      hasWaitedInClient(at) &&
      blockersOf(at.call).some(
        ({ start, end, timeoutMs }) =>
          timeoutMs > at.call.timeoutMs &&
          start <= at.call.start &&
          end >= at.call.end &&
          at.conditions.during(faultConditions, start, start).length > 0,
      ),
  },
  "lock-queue": {
    knownLimit: "waiting-call",
    // During a move between data centres, each step needs a majority in both. An earlier
    // group then holds its primary for up to eight round trips, which is 1.7 s. The other commands
    // of a Redis pipeline wait in the same queue, or behind a command that does.
    // A single-key call then waits for several groups too: it loses its place at a change of leader,
    // and a Redis write also when it is repeated as late.
    // On overloaded nodes, each step takes as long, because it waits for their turns.
    applies: (at) =>
      at.mayHaveCode(/^CONFLICT|did not release the key|earlier commands of its connection/) &&
      ((at.spansOf("overloaded").length > 0 && at.call.kind === undefined) ||
        (at.spansOf("moving").length > 0 && at.spansOf("several-dcs").length > 0)) &&
      rivalCommitCountOf(at) >= 4,
  },
} satisfies Entries;

export const degradationExemptions = {
  "catching-up": {
    knownLimit: "stale-read",
    applies: (at) => {
      const incomplete = at.conditions.during(["catching-up"], at.call.start, at.call.end);
      if (incomplete.length === 0) return false;
      // After a rolling restart behind a cut link, a coordinator counts neither itself nor the other end.
      const cutOff = at.faults.flatMap(({ node, peer }) =>
        peer === undefined ? [] : [node, peer],
      );
      // The endpoint forwards a delete to the key's first owner, which then coordinates it.
      const isForwarded = at.call.kind === "delete";
      const coordinates = ({ node }: Span): boolean =>
        cutOff.includes(node) && (isForwarded || (at.call.via?.includes(node) ?? true));
      if ((isForwarded ? at.atOwnNodes(incomplete) : incomplete).some(coordinates)) return true;
      return !at.hasMajority(
        [...unhealthyIn(at), ...incomplete, ...at.spansOf("rebuilding", "unavailable")],
        at.call.via,
      );
    },
  },
} satisfies Entries;

export const latencyExemptions = {
  "many-steps": {
    knownLimit: "waiting-call",
    applies: ({ call }) =>
      call.bucket === undefined || call.access === "admin" || call.kind === "clear",
  },
  "busy-key": {
    knownLimit: "waiting-call",
    // Other rivals only raise the bound. These may have waited for the faulty node, or run on it.
    applies: ({ call, faults, conditions }) =>
      !meetsOnlyReadLocks(call, conditions) &&
      blockersOf(call).some((rival) =>
        faults.some(
          ({ from }) =>
            rival.transaction || hasFailed(rival) || rival.start < from + graceMs.latency,
        ),
      ),
  },
  "behind-lost-frame": {
    knownLimit: "several-faults",
    // A forward whose reply is lost on a live link waits for its timeout, which can be 15 s.
    applies: ({ call, conditions }) =>
      blockersOf(call).some(
        ({ start, end }) =>
          end >= call.start &&
          conditions.during(["disturbed"], start, end).some(({ fault }) => fault === "lost-frames"),
      ),
  },
  "queued-in-burst": {
    knownLimit: "overload",
    applies: (at) => {
      const { call } = at;
      if (!at.meetsBurst) return false;
      const isLightRead =
        call.kind === "get" && call.operation !== "call-burst" && blockersOf(call).length === 0;
      // A narrow link carries a read only after the large values that are already queued on it.
      const hasFault = at.faults.length + at.spansOf("impaired").length > 0;
      return !isLightRead || hasFault || at.meetsOwnerChange;
    },
  },
  "owner-change": {
    knownLimit: "waiting-call",
    // Without a fault, a change of owners only raises the bound.
    applies: (at) => at.faults.length > 0 && at.meetsOwnerChange,
  },
} satisfies Entries;

export const progressExemptions = {
  ...faultExemptions,
  ...failureExemptions,
  ...degradationExemptions,
  ...latencyExemptions,
  /** The latency rule still judges such a call. */
  "short-timeout": {
    knownLimit: "overload",
    applies: (at) => {
      const { timeoutMs, start, end, error } = at.call;
      if (timeoutMs >= deadlineMsDefault) return false;
      // A node that has just queued writes refuses one that may not finish in time.
      const mayNotFit = at.meetsBurst || at.faults.length > 0 || timeoutMs < admittedTimeoutMsMin;
      if (mayNotFit && error?.code === "OVERLOADED" && !/^\(maybe/.test(error.message)) return true;
      // The client expects a call to take as long as the earlier one, which a move has delayed.
      if (hasWaitedInClient(at) && at.meetsOwnerChange) return true;
      // A node answers shortly before the deadline, so that its reply arrives in time. A transaction
      // that has met a lock gives up once another step would not fit.
      const share = error?.code === "CONFLICT" && isBusy(at) ? 1 / 4 : 1 / 2;
      return error === undefined || end - start >= share * timeoutMs;
    },
  },
  siblings: {
    knownLimit: "concurrent-writes",
    applies: ({ call: { bucket, keys, kind, end, error }, conditions }) => {
      if (bucket?.isConsistent !== false || !["modify", "increment", "list"].includes(kind ?? ""))
        return false;
      if (error?.code !== "CONFLICT") return false;
      const writes = keys![0]!.calls.filter((call) => mayBeApplied(call) && call.start <= end);
      // Concurrent sets of a number are no conflict.
      if (kind !== "modify" && writes.filter(isReadThenWrite).length < 2) return false;
      const key = keyOf(bucket.name, Buffer.from(keys![0]!.name));
      const mayMissAnother = (write: KeyCall): boolean =>
        write.kind === "put" ||
        write.outcome === "unknown" ||
        !conditions.isHealthyFor(key, write.start, write.end) ||
        conditions.held("several-dcs", write.start, write.end) ||
        (!isQueued(write) &&
          (conditions.held("moving", write.start, write.end) ||
            writes.some(
              (other) => other !== write && other.start <= write.end && other.end >= write.start,
            )));
      return writes.some(mayMissAnother);
    },
  },
} satisfies Entries;
