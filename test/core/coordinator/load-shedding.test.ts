/** Tests load shedding: a node rejects a request if it cannot answer before the deadline. */
import { describe, expect, test } from "vitest";
import { LoadShedder } from "../../../src/core/coordinator/load-shedding.ts";
import { keyNamed, QuorumCluster } from "../quorum/quorum-cluster.ts";

const deadlineMs = 2_000;
const cart = keyNamed("cart");

/**
 * Simulates a FIFO request queue behind `shedder`, with `arriving` new requests per ms and one
 * completion every `eachMs`. Returns the queueing times and the number of shed requests.
 */
function serve(
  shedder: LoadShedder,
  load: {
    readonly arriving: number;
    readonly eachMs: number;
    readonly forMs: number;
    readonly tickMs: number;
  },
) {
  const waiting: number[] = [];
  const waits: number[] = [];
  let refused = 0;
  for (let now = 1; now <= load.forMs; now++) {
    if (now % load.tickMs === 0) shedder.tick(now);
    for (let i = 0; i < load.arriving; i++) {
      if (shedder.shouldShed(now, waiting.length, deadlineMs)) refused += 1;
      else waiting.push(now);
    }
    const since = now % load.eachMs === 0 ? waiting.shift() : undefined;
    if (since === undefined) continue;
    waits.push(now - since);
    if (waiting.length > 0) shedder.recordCompletion(now);
    else shedder.onIdle();
  }
  return { waits, refused };
}

describe("load shedding", () => {
  test("limits queueing to about half of the deadline without reducing throughput", () => {
    const { waits, refused } = serve(new LoadShedder(), {
      arriving: 2,
      eachMs: 3,
      forMs: 12_000,
      tickMs: 200,
    });
    expect(waits).toHaveLength(4_000);
    expect(Math.max(...waits.slice(1_000))).toBeLessThan(1_100);
    expect(refused).toBeGreaterThan(15_000);
  });

  test("rejects nothing while the node keeps up or its event loop is idle", () => {
    const busy = { arriving: 1, eachMs: 1, forMs: 5_000, tickMs: 200 };
    expect(serve(new LoadShedder(), busy).refused).toBe(0);
    const idle = { arriving: 2, eachMs: 3, forMs: 5_000, tickMs: 10 };
    expect(serve(new LoadShedder(), idle).refused).toBe(0);
  });

  test("counts every request that one slow sync completes", () => {
    const shedder = new LoadShedder();
    shedder.tick(0);
    shedder.recordCompletion(0);
    for (let i = 0; i < 64; i++) shedder.recordCompletion(300);
    shedder.onIdle();
    shedder.tick(300);
    expect(shedder.shouldShed(310, 100, deadlineMs)).toBe(false);
  });

  test.each([260, 500, 1_000])("limits queueing if requests complete every %i ms", (everyMs) => {
    const [shedder, queue, size] = [new LoadShedder(), [] as number[], 0.4 * everyMs];
    let longestMs = 0;
    for (let now = 0; now < 120_000; now += everyMs) {
      shedder.tick(now);
      for (const at of queue.splice(0, size)) {
        if (now > 30_000) longestMs = Math.max(longestMs, now - at);
        shedder.recordCompletion(now);
      }
      for (let i = 0; i < 3 * size; i++)
        if (queue.length < 4_096 && !shedder.shouldShed(now, queue.length, 5_000)) queue.push(now);
    }
    expect(longestMs).toBeLessThanOrEqual(2_500 + everyMs);
  });

  test("always admits a short queue, and excludes idle time from the service rate", () => {
    const shedder = new LoadShedder();
    serve(shedder, { arriving: 2, eachMs: 4, forMs: 2_000, tickMs: 200 });
    expect(shedder.shouldShed(2_000, 63, 10)).toBe(false);
    expect(shedder.shouldShed(2_000, 300, deadlineMs)).toBe(true);
    shedder.onIdle();
    for (let now = 60_000; now < 61_000; now += 2) shedder.recordCompletion(now);
    shedder.tick(61_000);
    expect(shedder.shouldShed(61_000, 300, deadlineMs)).toBe(false);
  });
});

test("a slow coordinator sheds requests only if its ticks are late", () => {
  for (const isLate of [true, false]) {
    const cluster = new QuorumCluster();
    cluster.link(1, 2, "lost");
    cluster.link(1, 3, "lost");
    for (let i = 0; i < 80; i++) cluster.request(1, cluster.get(cart));
    for (let i = 1; i <= 4; i++) {
      cluster.request(1, cluster.get(cart, { deadlineMs: 200 * i }));
    }
    for (let i = 1; i <= 4; i++) {
      if (isLate) {
        cluster.now += 200;
        cluster.node(1).coordinator.tick(cluster.now);
      } else cluster.run(200);
    }
    const before = cluster.results.length;
    expect(before).toBe(4);
    cluster.request(1, cluster.get(cart));
    const replies = cluster.results.slice(before);
    expect(replies).toMatchObject(isLate ? [{ code: "OVERLOADED", applied: "no" }] : []);
  }
});
