/** Bounds the concurrency of `getMany`, which leaves capacity for other calls. */

const lanesMax = 256;

/** Returns results in input order. Rejects on the first failure and starts no further items. */
export async function inLanes<T, R>(
  items: readonly T[],
  ask: (item: T) => Promise<R>,
): Promise<R[]> {
  const answers: R[] = new Array(items.length);
  const remaining = items.entries();
  let hasFailed = false;
  const lane = async (): Promise<void> => {
    for (const [at, item] of remaining) {
      if (hasFailed) return;
      try {
        answers[at] = await ask(item);
      } catch (error) {
        hasFailed = true;
        throw error;
      }
    }
  };
  await Promise.all(Array.from({ length: Math.min(lanesMax, items.length) }, lane));
  return answers;
}
