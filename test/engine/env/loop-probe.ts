/** Counts how often a workload lets the event loop run. */

/** Runs `load` to completion, and calls `onTurn` once in each event-loop turn until then. */
async function watchTurns(load: () => Promise<unknown>, onTurn: () => void): Promise<void> {
  let next = setImmediate(function turn() {
    onTurn();
    next = setImmediate(turn);
  });
  await load().finally(() => clearImmediate(next));
}

export async function countTurns(load: () => Promise<unknown>): Promise<number> {
  let turns = 0;
  await watchTurns(load, () => (turns += 1));
  return turns;
}

/** Makes `calls` calls in `callers` concurrent loops, and returns the most that end in one turn. */
export async function mostCallsInOneTurn(
  call: (i: number) => Promise<unknown>,
  { calls, callers }: { calls: number; callers: number },
): Promise<number> {
  let [started, inThisTurn, most] = [0, 0, 0];
  const loop = async (): Promise<void> => {
    while (started < calls) {
      await call(started++);
      most = Math.max(most, ++inThisTurn);
    }
  };
  await watchTurns(
    () => Promise.all(Array.from({ length: callers }, loop)),
    () => (inThisTurn = 0),
  );
  return most;
}
