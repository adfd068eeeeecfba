/** The entries of the exemption table that let a read lack a write, or return a replaced one. */

/** The checker that has the key's history decides whether the condition holds. */
function permittedBy(page: string, sentence: string) {
  return { page, sentence, applies: (holds: boolean): boolean => holds };
}

const guarantees = "guarantees.md";

export const valueExemptions = {
  "lost-copies": permittedBy(
    guarantees,
    "In a cluster, a write is lost only if every node that stored it loses it.",
  ),
  "session-read-lost": permittedBy(
    guarantees,
    "A read can return an unacknowledged write, which a power failure then loses.",
  ),
  "stale-read": permittedBy(
    guarantees,
    "Read and write quorums then need not overlap, so a read can be stale even if r + w > n.",
  ),
  "unread-value": permittedBy(
    guarantees,
    "An acknowledged write is kept until it expires or a write that saw it replaces it.",
  ),
  "concurrent-modify": permittedBy(
    guarantees,
    "A `modify` keeps the value that it read, so it may undo a concurrent `delete`.",
  ),
  "later-set-wins": permittedBy(
    guarantees,
    "Of concurrent `set` calls of a counter, the later one wins.",
  ),
  "degraded-modify": permittedBy(
    guarantees,
    "The result of a `modify` merges with a value that it could not read, or loses to it.",
  ),
  "set-with-clock-error": permittedBy(
    guarantees,
    "A retried or hedged `set` overwrites nothing if it finds a write that began after it and an earlier attempt may be stored.",
  ),
  "lww-clock-error": permittedBy(guarantees, "A concurrent `lww` write with a future time wins."),
  "strict-lost-copy": permittedBy(guarantees, "no acknowledged copy is lost"),
  "strict-several-dcs": permittedBy(guarantees, "both requests go to the same data centre"),
  "strict-small-dc": permittedBy(
    guarantees,
    "The data centre has n owners of the key before and after the move.",
  ),
  "watch-unreachable-owner": permittedBy(
    "watch.md",
    "An ordinary bucket goes back only if every owner with the newer value has become unreachable.",
  ),
  "redis-key-by-key": permittedBy(
    "redis.md",
    "They run key by key only where no transaction is possible",
  ),
  "pubsub-lost-message": permittedBy(
    "redis.md",
    "A node that missed a message disconnects its subscribers",
  ),
  "watch-log-overflow": permittedBy(
    "watch.md",
    "The consumer is over 16 MiB of a node's change log behind.",
  ),
  "watch-lost-owners": permittedBy(
    "watch.md",
    "so many owners of a key have crashed, been added or been replaced that the rest are no majority",
  ),
  "watch-new-home": permittedBy(
    "watch.md",
    "The bucket was created again, with its home in another data centre.",
  ),
  "watch-faulty-relay": permittedBy(
    "watch.md",
    "An owner that the watch reaches only through a faulty node counts as down",
  ),
  "watch-clock-error": permittedBy(
    "watch.md",
    "Also the return of a value that a wrong clock had expired.",
  ),
  "watch-expired-value": permittedBy(
    "watch.md",
    "An expired value can return if a clock was wrong, or if an `expire` that extends it arrives late.",
  ),
};
