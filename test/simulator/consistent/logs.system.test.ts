/** The rules for appends that random runs seldom reach. Node 4 coordinates, and node 1 leads the log's head. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { WalWriter } from "../../../native-free-engine/wal/writer.ts";
import { LimitShare } from "../../../src/core/transactions/limit-share.ts";
import { groupKeysMax, transactionLimits } from "../../../src/model/base/limits.ts";
import { Ring } from "../../../src/model/ring/ring.ts";
import { entrySuffixOf } from "../../../src/model/updates/append.ts";
import { longOnly } from "../../support/test-size.ts";
import { awaitUnlocked } from "../checkers/lock-checker.ts";
import { ClientNetwork } from "../client/client-network.ts";
import { keyNamed } from "./recorder.ts";
import { Scenario } from "./scenario.ts";
import { atomic, countReplicatedWrites, operation, outcomeOf, send } from "./transaction-load.ts";
import { coordinator, isAbout, stepNameOf, steps, usableMs } from "./transaction-scenario.ts";

const times = (length, create) => Array.from({ length }, (_, index) => create(index));
const numbersOf = ({ results }) => results.map(({ count }) => count);
const shapes = [
  { shape: "a cluster", nodes: 4 },
  { shape: "a sole member", nodes: 1 },
];

class LogScenario {
  constructor({ cluster }) {
    this.cluster = cluster;
    this.network = new ClientNetwork(cluster, 1);
    this.node = Math.min(coordinator, cluster.ids.length);
    // The coordinator's steps on the first two entries are then messages, which a test can drop.
    const isRemote = (name) => this.leaderOf(name) !== coordinator;
    this.head = this.keyWhere(
      "log",
      (name) => this.leaderOf(name) === 1 && [1, 2].every((n) => isRemote(name + entrySuffixOf(n))),
    );
    this.name = this.head.slice("locks/".length);
  }

  leaderOf(name) {
    const ring = new Ring(this.cluster.ring, 0);
    return ring.owners(ring.partitionOf(keyNamed(name)))[0];
  }

  keyWhere(stem, accepts) {
    return times(500, (i) => `locks/${stem}-${i}`).find(accepts);
  }

  entry(number) {
    return this.head + entrySuffixOf(number);
  }

  append(value) {
    return operation(this.head, { type: "append", value: Buffer.from(value) });
  }

  set(key, value, condition = undefined) {
    return operation(key, { type: "set", value: Buffer.from(value), condition });
  }

  /** Sends the transactions at once. The first runs alone, and those that overlap it wait and form a group. */
  run(...transactions) {
    const replies = transactions.map((one) => this.cluster.request(this.node, atomic(one)));
    return this.cluster.settle(Promise.all(replies));
  }

  async connect() {
    const client = await this.network.connect({}, this.cluster.serving);
    return client.bucket("locks", { valueEncoding: "utf8" });
  }

  async read() {
    return this.network.settle((await this.connect()).readLog(this.name).toArray());
  }

  /** Appends, and kills the coordinator while the head and the entry are locked. */
  async abandon(value, lostStep) {
    const { cluster } = this;
    // A log's first append unlocks its head once before it commits, to search for entries.
    let isCommitSent = false;
    cluster.intercept = (...sent) => {
      isCommitSent ||= steps("commit")(...sent);
      return isCommitSent && steps(lostStep)(...sent);
    };
    void cluster.request(coordinator, atomic([this.append(value)]));
    await cluster.run(400);
    cluster.crash(coordinator, 1);
    cluster.intercept = () => false;
  }
}

async function runLog(body, options = {}) {
  const s = new LogScenario(await Scenario.start({ nodes: 4, ...options }));
  await s.network.run(() => body(s));
  expect(s.cluster.monitor.violations).toEqual([]);
}

describe("a dead coordinator's lock on the next entry", () => {
  test.each([
    { state: "uncommitted", lostStep: "commit", values: ["next"] },
    { state: "committed", lostStep: "unlock", values: ["abandoned", "next"] },
  ])("is released by the next append if it is $state", ({ lostStep, values }) =>
    runLog(async (s) => {
      await s.abandon("abandoned", lostStep);
      const reply = await s.cluster.runRequest(2, atomic([s.append("next")], usableMs));
      expect(outcomeOf(reply)).toBe("ok");
      expect(numbersOf(reply)).toEqual([values.length]);
      expect(await s.read()).toEqual(values.map((value, i) => [i + 1, value]));
      expect(await awaitUnlocked(s.cluster, [s.head, s.entry(1), s.entry(2)])).toEqual([]);
    }),
  );

  test("does not hide the committed entry from a scan", () =>
    runLog(async (s) => {
      await s.abandon("abandoned", "unlock");
      const entries = (await s.connect()).prefix(`${s.name}/`).scan().toArray();
      expect((await s.network.settle(entries)).map(([, { value }]) => value)).toEqual([
        "abandoned",
      ]);
    }));
});

describe.each(shapes)("on $shape", ({ nodes }) => {
  test("an append after a member that changes the head continues from the new number", () =>
    runLog(
      async (s) => {
        const appends = ["a", "b", "c", "d"].map((value) => [s.append(value)]);
        await s.run([s.append("first")]);
        const replies = await s.run(...appends.toSpliced(2, 0, [s.set(s.head, "100")]));
        expect(replies.map(outcomeOf)).toEqual(times(5, () => "ok"));
        expect(replies.toSpliced(2, 1).flatMap(numbersOf)).toEqual([2, 3, 101, 102]);
        expect((await s.read()).join(" ")).toBe("1,first 2,a 3,b 101,c 102,d");
      },
      { nodes },
    ));

  test("a member that fails leaves no gap, and no lock on the unused entry", () =>
    runLog(
      async (s) => {
        const refused = [s.append("refused"), s.set("absent", "1", { kind: "present" })];
        await s.run([s.append("a")], [s.append("b")], refused, [s.append("c")]);
        expect(await awaitUnlocked(s.cluster, [s.entry(4)])).toEqual([]);
        expect((await s.read()).join(" ")).toBe("1,a 2,b 3,c");
      },
      { nodes },
    ));

  test("appends pass the entries above a lowered head, also if the entries are too large for one group", () =>
    runLog(
      async (s) => {
        const values = times(6, (i) => `${i}`.repeat(900 << 10));
        for (const value of values) await s.run([s.append(value)]);
        await s.run([s.set(s.head, "0")]);
        const other = [operation(s.head, { type: "get" }), s.set("other", "1")];
        const replies = await s.run(...times(8, () => [s.append("new")]), other);
        expect(replies.map(outcomeOf)).toEqual(times(9, () => "ok"));
        const expected = [0, 1, 2, 3, 4, 5, ...times(8, () => -1)];
        expect((await s.read()).map(([, value]) => values.indexOf(value))).toEqual(expected);
      },
      { nodes, n: 1, r: 1, w: 1, memtableBytes: 64 << 20 },
    ));
});

test("a batch creates more logs in one partition than its leader remembers revisions of absent keys", () =>
  runLog(async (s) => {
    const client = await s.network.connect({}, s.cluster.serving);
    await s.network.settle(client.createBucket("many@rows", { consistent: true }));
    const bucket = client.bucket("many@rows", { valueEncoding: "utf8" });
    const numbers = Promise.all(times(150, (i) => bucket.append(`tenant/${i}`, "value")));
    expect(await s.network.settle(numbers)).toEqual(times(150, () => 1));
  }));

describe("each append counts as a key", () => {
  const appendsMax = transactionLimits.keys - 1;
  const options = { memtableBytes: 16 << 20, cpuMsPerKey: 0.02 };

  test("in a transaction and in a group", () =>
    runLog(async (s) => {
      // A cold node runs fewer keys at a time than a group may have.
      const share = vi.spyOn(LimitShare.prototype, "tick").mockImplementation(function () {
        this.value = 1;
      });
      onTestFinished(() => share.mockRestore());
      await s.cluster.run(200);
      const appends = (count) => times(count, () => s.append("value"));
      // The first append searches for entries. Its keys are unlocked after its reply.
      await s.run(appends(1));
      await s.cluster.run(200);
      const writeCounts = [];
      s.cluster.intercept = (...sent) => {
        if (steps("commit")(...sent)) writeCounts.push(sent[2].command.update.writes.length);
        return false;
      };
      const [refused] = await s.run(appends(appendsMax + 1));
      expect(outcomeOf(refused)).toBe("INVALID_ARGUMENT applied=no");
      const replies = await s.run(...times(7, () => appends(appendsMax)));
      expect(replies.map(outcomeOf)).toEqual(times(7, () => "ok"));
      expect(replies.flatMap(numbersOf)).toEqual(times(7 * appendsMax, (i) => i + 2));
      expect(writeCounts).toEqual([1, 5, 1].map((members) => 1 + members * appendsMax));
    }, options));

  test("in a batch", () =>
    runLog(async (s) => {
      const batch = atomic(times(groupKeysMax, () => s.append("value")));
      const partSizes = times(groupKeysMax, () => 1);
      const refused = await s.cluster.runRequest(coordinator, { ...batch, partSizes });
      expect(outcomeOf(refused)).toBe("INVALID_ARGUMENT applied=no");
      const bucket = await s.connect();
      const numbers = Promise.all(times(groupKeysMax + 1, () => bucket.append(s.name, "value")));
      expect(await s.network.settle(numbers)).toEqual(times(groupKeysMax + 1, (i) => i + 1));
    }, options));
});

describe.each([{ appenders: 1, others: 3 }, ...longOnly({ appenders: 3, others: 1 })])(
  "in a group of $appenders appends and $others other transactions",
  ({ appenders, others }) => {
    /** Each makes entry 1 unavailable for as long as the intercept stays. */
    const faults = {
      stalled: (s) => {
        s.cluster.intercept = (_from, _to, message) => isAbout(s.entry(1), message);
      },
      /** The lock's primary cannot be reached, so the entry's leader cannot release it. */
      locked: async (s) => {
        const primary = s.keyWhere(
          "a",
          (name) => ![coordinator, s.leaderOf(s.entry(1))].includes(s.leaderOf(name)),
        );
        s.cluster.intercept = (_from, _to, message) =>
          isAbout(primary, message) && stepNameOf(message) !== "lock";
        await s.cluster.runRequest(
          coordinator,
          atomic([s.set(primary, "1"), operation(s.entry(1), { type: "delete" })], 300),
        );
      },
    };

    test.each(Object.keys(faults))("a %s entry fails only the appends", (fault) =>
      runLog(async (s) => {
        await faults[fault](s);
        const count = operation("shared", { type: "increment", by: 1 });
        const start = (operations) => send(s.cluster, coordinator, atomic(operations));
        const first = start([count]);
        const appends = times(appenders, () => start([count, s.append("lost")]));
        const rest = await s.cluster.settle(
          Promise.all([first, ...times(others, () => start([count]))]),
        );
        expect(rest.map(({ outcome }) => outcome)).toEqual(times(1 + others, () => "ok"));
        expect(Math.max(...rest.map(({ start, end }) => end - start))).toBeLessThan(2_000);
        // The appends are still retrying, and must not keep their other key from a new transaction.
        await s.cluster.run(500);
        const later = await s.cluster.settle(start([count]));
        expect(later.outcome).toBe("ok");
        // While a step has no reply, its transaction keeps its locks, as on any other key.
        if (fault === "locked") expect(later.end - later.start).toBeLessThan(1_000);
        for (const { outcome } of await s.cluster.settle(Promise.all(appends)))
          expect(outcome).toMatch(/applied=no$/);
        s.cluster.intercept = () => false;
        const [reply] = await s.run([count, s.append("next")]);
        expect(numbersOf(reply)).toEqual([others + 3, 1]);
      }),
    );
  },
);

test("k appends in one group make 2k + 3 writes", () =>
  runLog(async (s) => {
    // The first calls elect the leaders.
    await s.run(times(20, () => s.append("value")));
    const writesOf = async (count) => {
      await s.cluster.run(500);
      const writes = countReplicatedWrites(s.cluster);
      await s.run(...times(count, () => [s.append("value")]));
      await s.cluster.run(500);
      return writes();
    };
    const alone = await writesOf(1);
    expect(alone).toBe(2 * 1 + 3);
    // The group's lock of the head can share a write with the first append's unlock.
    for (const k of [2, 20])
      expect((await writesOf(1 + k)) - alone).toBeOneOf([2 * k + 2, 2 * k + 3]);
  }));

describe("the executor", () => {
  test("commits the head and the entries with one sync", () =>
    runLog(
      async (s) => {
        await s.run(times(20, () => s.append("value")));
        const spies = ["sync", "syncSync"].map((name) => vi.spyOn(WalWriter.prototype, name));
        const [reply] = await s.run(times(3, () => s.append("value")));
        const syncs = spies.flatMap(({ mock }) => mock.calls).length;
        for (const spy of spies) spy.mockRestore();
        expect(numbersOf(reply)).toEqual([21, 22, 23]);
        expect(syncs).toBe(1);
      },
      { nodes: 1 },
    ));

  test("reads the entry, so an append and a set that requires its absence never both write it", () =>
    runLog(
      async (s) => {
        const winners = new Set();
        for (let round = 0; round < 24; round++) {
          const [last] = numbersOf((await s.run([s.append("last")]))[0]);
          const offsetMs = (round - 4) / 2;
          const sendAfter = (ms, one) =>
            s.cluster.pause(Math.max(0, ms)).then(() => s.cluster.request(1, atomic([one])));
          const calls = [
            sendAfter(-offsetMs, s.append("append")),
            sendAfter(offsetMs, s.set(s.entry(last + 1), "set", { kind: "absent" })),
          ];
          const [appended, set] = await s.cluster.settle(Promise.all(calls));
          expect(outcomeOf(set)).toBeOneOf(["PRECONDITION_FAILED applied=no", "ok"]);
          expect(numbersOf(appended)).toEqual([last + (outcomeOf(set) === "ok" ? 2 : 1)]);
          winners.add(outcomeOf(set));
        }
        expect(winners.size).toBe(2);
      },
      { nodes: 1 },
    ));
});

describe("a follower sees each entry once", () => {
  async function follow(s, limit) {
    const bucket = await s.connect();
    const entries = bucket.readLog(s.name, { follow: true, limit }).toArray();
    await s.run([s.append("before")]);
    await s.cluster.run(500);
    return { entries };
  }

  test("after the coordinator and the head's leader crash between a commit and its unlocks", () =>
    runLog(async (s) => {
      const { entries } = await follow(s, 3);
      await s.abandon("abandoned", "unlock");
      await s.cluster.restart(coordinator);
      s.cluster.crash(1, 0);
      await s.cluster.run(usableMs);
      await s.run([s.append("after")]);
      expect((await s.network.settle(entries)).join(" ")).toBe("1,before 2,abandoned 3,after");
    }));

  test.each(shapes)("after $shape loses power between the head's event and the scan", ({ nodes }) =>
    runLog(
      async (s) => {
        const { entries } = await follow(s, 3);
        await s.run([s.append("unread")]);
        for (const node of s.cluster.ids) s.cluster.crash(node, 0);
        await s.cluster.run(3 * usableMs);
        for (const node of s.cluster.ids) await s.cluster.restart(node);
        await s.cluster.run(usableMs);
        await s.run([s.append("after")]);
        expect((await s.network.settle(entries)).join(" ")).toBe("1,before 2,unread 3,after");
      },
      { nodes },
    ),
  );
});
