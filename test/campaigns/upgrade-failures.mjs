/**
 * Decides which failed calls the upgrade campaign accepts. A graceful stop may fail none. A kill may
 * fail only a write in flight that cannot be repeated safely, and the error must say "maybe".
 */

/** A killed node's peers and clients learn of the kill within this time, and may send to it before. */
const detectionMs = 1_000;

/**
 * Returns the number of accepted failures for each step and cause, and all other failures. A stop is
 * `{ step, signal, stoppedAt }`, with a `performance.now()` time.
 */
export function explainFailures(failures, stops) {
  const counts = {};
  const unexplained = [];
  for (const failure of failures) {
    const { worker, error, sentAt, failedAt } = failure;
    const stop = stops.findLast(({ stoppedAt }) => stoppedAt <= failedAt);
    const cause = stop && causeOf(failure, stop);
    if (cause === undefined) {
      const tookMs = Math.round(failedAt - sentAt);
      const step = stop?.step ?? "the start";
      const afterMs = Math.round(sentAt - (stop?.stoppedAt ?? 0));
      unexplained.push(`${afterMs} ms after ${step}: ${worker}, ${tookMs} ms: ${error.message}`);
    } else counts[`${stop.step}: ${cause}`] = (counts[`${stop.step}: ${cause}`] ?? 0) + 1;
  }
  return { counts, unexplained };
}

function causeOf({ worker, error, sentAt }, { signal, stoppedAt }) {
  const wasInFlight = signal === "SIGKILL" && sentAt <= stoppedAt + detectionMs;
  if (!wasInFlight || error.applied !== "maybe") return undefined;
  if (/^(old|new) (increment|decrement)$/.test(worker)) return "ordinary increment in flight";
  // The Redis protocol has no way to ask another node for the outcome.
  if (worker.startsWith("Redis") && error.code === "CONNECTION_LOST")
    return "Redis command in flight on a connection to the killed node";
  return undefined;
}
