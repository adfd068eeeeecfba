/** Matches each failed call of the upgrade campaign with the stop of a node that explains it. */

/** A killed node's peers and clients learn of the kill within this time, and may send to it before. */
const detectionMs = 1_000;

/**
 * Returns the number of calls for each explanation, and the calls that have none. A stop is
 * `{ step, signal, redisAddress, hasReceipts, releaseHasReceipts, stoppedAt, startedAt }`, with
 * `performance.now()` times. `hasReceipts` is true if the cluster runs protocol 6 or later, and
 * `releaseHasReceipts` if the released client does. Such a client resolves a write whose reply is lost.
 */
export function explainFailures(failures, stops) {
  const counts = {};
  const unexplained = [];
  for (const failure of failures) {
    const stop = stops.find((one) => causeOf(failure, one) !== undefined);
    if (stop === undefined) {
      const step = stops.findLast(({ stoppedAt }) => stoppedAt <= failure.failedAt)?.step;
      const { worker, error, sentAt, failedAt } = failure;
      const tookMs = Math.round(failedAt - sentAt);
      unexplained.push(`after ${step ?? "the start"}: ${worker}, ${tookMs} ms: ${error.message}`);
      continue;
    }
    const explanation = `${stop.step}: ${causeOf(failure, stop)}`;
    counts[explanation] = (counts[explanation] ?? 0) + 1;
  }
  return { counts, unexplained };
}

function causeOf({ worker, error, sentAt, failedAt }, stop) {
  if (failedAt < stop.stoppedAt || sentAt > stop.startedAt) return undefined;
  const isConnectionLost = error.code === "CONNECTION_LOST";
  if (isConnectionLost && error.address === stop.redisAddress)
    return "Redis call to the stopped node";
  const wasInFlight = stop.signal === "SIGKILL" && sentAt <= stop.stoppedAt + detectionMs;
  if (!wasInFlight || error.applied !== "maybe") return undefined;
  if (/^(old|new) increment$/.test(worker)) return "ordinary increment in flight";
  if (!/ifAbsent|sequence|transfer|Redis/.test(worker)) return undefined;
  if (!stop.hasReceipts) return "consistent write in flight, before the last upgrade";
  if (worker.startsWith("old ") && isConnectionLost && !stop.releaseHasReceipts)
    return "consistent write of the released client, which lost its connection";
  return undefined;
}
