/** WatermarkSync stays consistent with the store when a node loses and regains partitions. */

import { describe, expect, test } from "vitest";
import type { PartitionGcState, StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import type { Message, ReplicaStatus } from "../../../src/core/messages.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import type { Move } from "../../../src/core/ring/ring-state.ts";
import { WatermarkSync } from "../../../src/core/tombstone-gc/watermark-sync.ts";
import type { WatermarkUpdate } from "../../../src/core/versions/gc-watermark.ts";
import { stubContext } from "../../support/node-context.ts";
import { memberOf } from "../../support/replica-cluster.ts";

const partition = 0;
const floor: WatermarkUpdate = { round: 9, events: [], expiredBefore: 0 };
const noFloor: WatermarkUpdate = { round: 0, events: [], expiredBefore: 0 };

function ringOf(epoch: number, owners: readonly number[], moves: readonly Move[] = []): Ring {
  const members = [1, 2, 3].map((id) => memberOf(id));
  return new Ring(
    {
      clusterId: "5eed".repeat(8),
      generation: 1,
      epoch,
      n: 3,
      members,
      moves,
      owners: [owners, [1, 2, 3]],
      buckets: [],
      staged: [],
    },
    3,
  );
}

/** Node 3's WatermarkSync on a fake store that holds only the watermark of partition 0. */
class Desk {
  ring = ringOf(1, [1, 2, 3]);
  now = 1_000;
  standing: ReplicaStatus = "current";
  held = { floor: noFloor, promised: 0 };
  readonly lost: string[] = [];
  readonly sent: Message[] = [];
  /** Store operations deferred while `isSlow` is set. */
  readonly waiting: (() => void)[] = [];
  isSlow = false;
  readonly newsroom = new WatermarkSync({
    ...stubContext(),
    self: 3,
    out: {
      send: (_to, message) => void this.sent.push(message),
      store: (work, then) => {
        const act = (): void => then(this.#answer(work), this.now);
        if (work.kind === "raise-floor" && this.isSlow) this.waiting.push(act);
        else act();
      },
      notice: () => {},
    },
    liveness: {
      isLive: () => true,
      latencyMs: () => 1,
      recordSlowRequest: () => false,
      recordReply: () => {},
      recordTimeout: () => {},
    },
    replicaState: {
      of: () => this.standing,
      markLost: () => void this.lost.push(`at ${this.held.floor.round}`),
    },
    ring: () => this.ring,
  });

  survey(): void {
    const { floor, promised } = this.held;
    const counts = { reapable: 0, tombstones: 0, expiresFrom: 0, isSweeping: false };
    const state: PartitionGcState = { partition, round: floor.round, promised, ...counts };
    this.newsroom.onStorePolled(this.now, floor.round === 0 ? [] : [state]);
  }

  /** Installs the ring and advances time by one second. */
  follow(ring: Ring): void {
    this.ring = ring;
    this.pass(1_000);
    this.survey();
  }

  pass(ms: number): void {
    this.now += ms;
    this.newsroom.tick(this.now);
  }

  #answer(work: StoreWork): StoreOutcome {
    if (work.kind === "read-floor") return { kind: "floor", ...this.held };
    if (work.kind === "promise") this.held = { ...this.held, promised: work.round };
    if (work.kind === "raise-floor" && work.floor.round > this.held.floor.round) {
      this.held = { ...this.held, floor: work.floor };
    }
    return { kind: "durable" };
  }
}

describe("a partition that is dropped and regained", () => {
  test("installs the same watermark again", () => {
    const desk = new Desk();
    desk.held = { floor, promised: 9 };
    desk.survey();
    desk.newsroom.tick(desk.now);
    desk.follow(ringOf(2, [1, 2]));
    // The store resets the watermark when it drops a partition.
    desk.held = { floor: noFloor, promised: 0 };
    desk.follow(ringOf(3, [1, 2], [{ partition, to: [1, 2, 3] }]));
    expect(desk.newsroom.roundOf(partition)).toBe(0);
    desk.newsroom.install(partition, floor);
    expect(desk.held.floor.round).toBe(9);
  });
});

describe("a partition regained before its old data was dropped", () => {
  /** Node 3 loses the partition in epoch 2 and regains it in epoch 3. */
  function regained(): Desk {
    const desk = new Desk();
    desk.survey();
    desk.follow(desk.ring);
    const rounds = [0, 1].map((each) => ({ partition: each, round: 0 }));
    for (const owner of [1, 2]) desk.newsroom.receive(desk.now, owner, { kind: "rounds", rounds });
    desk.follow(ringOf(2, [1, 2]));
    desk.ring = ringOf(3, [1, 2, 3]);
    desk.standing = "rebuilding";
    return desk;
  }

  const said = (round: number) => ({ kind: "rounds", rounds: [{ partition, round }] }) as const;

  test("is not served until the other owners have reported their GC rounds", () => {
    const desk = regained();
    expect(desk.newsroom.isCurrent(partition)).toBe(false);
    expect(desk.newsroom.isCurrent(1)).toBe(true);
    desk.pass(10);
    expect(desk.newsroom.isCurrent(partition)).toBe(false);
    desk.newsroom.receive(desk.now, 1, said(0));
    desk.pass(10);
    expect(desk.newsroom.isCurrent(partition)).toBe(false);
    desk.newsroom.receive(desk.now, 2, said(0));
    desk.pass(10);
    expect(desk.newsroom.isCurrent(partition)).toBe(true);
  });

  test("is not served until the owners' newer watermark is applied", () => {
    const desk = regained();
    desk.pass(10);
    for (const owner of [1, 2]) desk.newsroom.receive(desk.now, owner, said(9));
    desk.pass(10);
    expect(desk.newsroom.isCurrent(partition)).toBe(false);
    desk.isSlow = true;
    desk.newsroom.receive(desk.now, 1, { kind: "floor", partition, floor });
    expect(desk.newsroom.isCurrent(partition)).toBe(false);
    for (const act of desk.waiting.splice(0)) act();
    expect(desk.newsroom.isCurrent(partition)).toBe(true);
  });

  test("is served after a timeout if no owner replies", () => {
    const desk = regained();
    desk.pass(10);
    desk.pass(10_000);
    expect(desk.newsroom.isCurrent(partition)).toBe(true);
  });
});

test("a watermark that the node did not seal triggers a rebuild before and after it applies", () => {
  const desk = new Desk();
  desk.survey();
  desk.newsroom.tick(desk.now);
  desk.newsroom.install(partition, floor);
  expect(desk.lost).toEqual(["at 0", "at 9"]);
});
