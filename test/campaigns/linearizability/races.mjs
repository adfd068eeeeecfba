/** Races with exact results. Each takes one handle per client of a consistent bucket, in utf8. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

const attemptsMax = 100;
const retryMs = 100;

/** Every client tries to register every name. Each name must get one winner, and hold its ID. */
export async function raceForNames(buckets, names) {
  const winners = new Map(names.map((name) => [name, []]));
  await Promise.all(
    buckets.map(async (bucket, id) => {
      for (const name of names)
        if (await register(bucket, name, `${id}`)) winners.get(name).push(`${id}`);
    }),
  );
  for (const [name, ids] of winners) {
    const { value } = await retry(() => buckets[0].get(name));
    assert.deepEqual(ids, [value], `${name} holds ${value}, but was won by [${ids}]`);
  }
}

/** Every client increments one key while `shouldContinue` returns true. Returns the counts. */
export async function raceForNumbers(buckets, key, shouldContinue) {
  const totals = [];
  const failures = [];
  await Promise.all(
    buckets.map(async (bucket) => {
      while (shouldContinue()) {
        try {
          totals.push(await bucket.increment(key));
        } catch (error) {
          failures.push(error);
          await sleep(retryMs);
        }
      }
    }),
  );
  const total = await retry(() => buckets[0].getNumber(key));
  const uncertain = failures.filter(({ applied }) => applied !== "no").length;
  const counts = {
    acknowledged: totals.length,
    uncertain,
    failed: failures.length - uncertain,
    total,
  };
  assert.equal(new Set(totals).size, totals.length, "an increment repeated a total");
  const isExact =
    totals.every((one) => one >= 1 && one <= total) && total <= totals.length + uncertain;
  assert.ok(isExact, `the counter is wrong: ${JSON.stringify(counts)}`);
  return counts;
}

async function register(bucket, name, id) {
  let isUncertain = false;
  return retry(async () => {
    try {
      await bucket.set(name, id, { ifAbsent: true });
      return true;
    } catch (error) {
      isUncertain ||= error.applied === "maybe";
      if (error.code !== "PRECONDITION_FAILED") throw error;
      return isUncertain && (await bucket.get(name)).value === id;
    }
  });
}

async function retry(call) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await call();
    } catch (error) {
      if (attempt === attemptsMax) throw error;
      await sleep(retryMs);
    }
  }
}
