/** The entries of the exemption table that let a read lack a write, or return a replaced one. */

/** The checker that has the key's history decides whether the condition holds. */
const applies = (holds: boolean): boolean => holds;

export const valueExemptions = {
  "lost-copies": { knownLimit: "lost-copies", applies },
  "session-read-lost": { knownLimit: "session-refused", applies },
  "stale-read": { promise: "Sloppy quorums", applies },
  "unread-value": { promise: "Ordinary buckets", applies },
  "concurrent-modify": { knownLimit: "modify-undoes-delete", applies },
  "later-set-wins": { promise: "Counters and patches", applies },
  "degraded-set": { promise: "Counters and patches", applies },
  "degraded-modify": { knownLimit: "degraded-modify", applies },
  "retries-protocol-6": { promise: "Retries", applies },
  "lww-clock-error": { knownLimit: "lww-clock", applies },
  "strict-lost-copy": { promise: "Strict quorums", applies },
  "strict-several-dcs": { promise: "Strict quorums", applies },
  "strict-small-dc": { knownLimit: "strict-new-dc", applies },
  "watch-unreachable-owner": { knownLimit: "watch-goes-back", applies },
  "redis-key-by-key": { knownLimit: "redis-key-by-key", applies },
  "redis-leader-change": { knownLimit: "redis-leader-change", applies },
  "pubsub-lost-message": { knownLimit: "redis-lost-message", applies },
  "watch-log-overflow": { knownLimit: "watch-reset", applies },
  "watch-lost-owners": { knownLimit: "watch-reset", applies },
  "watch-protocol-6": { promise: "Watches", applies },
  "watch-cancelled-write": { knownLimit: "cancelled-write", applies },
  "watch-new-home": { knownLimit: "watch-reset", applies },
  "watch-faulty-relay": { knownLimit: "watch-reset", applies },
  "watch-clock-error": { knownLimit: "watch-expired-value", applies },
  "watch-expired-value": { knownLimit: "watch-expired-value", applies },
};
