/** The order of one Redis connection's commands, and the commands that can run key by key. */
import { expect, onTestFinished, test, vi } from "vitest";
import { failed } from "../../../src/core/base/failure.ts";
import type { NodeId } from "../../../src/core/base/ids.ts";
import { keyOf } from "../../../src/core/base/key.ts";
import type { Message } from "../../../src/core/messages.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import { Operations } from "../../../src/server/requests/operations.ts";
import type { SimClusterOptions } from "../cluster-options.ts";
import { carriesRecords, fill } from "../consistent/scenario.ts";
import { openPipeline } from "./redis-pipeline.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

const increment = "EVAL return(redis.call('incr',KEYS[1])) 1";
const times = <T>(length: number, item: (i: number) => T): T[] =>
  Array.from({ length }, (_, i) => item(i));

class RedisScenario {
  readonly cluster: BucketScenario["cluster"];
  readonly #scenario: BucketScenario;

  constructor(scenario: BucketScenario) {
    this.cluster = scenario.cluster;
    this.#scenario = scenario;
  }

  /** The first owner leads every key. */
  get owners(): readonly NodeId[] {
    const ring = new Ring(this.cluster.ring, 0);
    return ring.owners(ring.partitionOf(keyOf("redis0", Buffer.from("a"))));
  }

  /** Sends a pipeline on a new connection. Each result is a reply without its framing, or an error's code. */
  send(lines: string, node = this.owners[1]!): Promise<string>[] {
    const { scriptCache } = this.cluster.hostOf(node)!.incarnation!;
    const run = openPipeline(this.#scenario.network.requestServiceOf(node)!, scriptCache);
    return lines.split("; ").map((line) =>
      run(line.split(" ")).then(
        (reply) =>
          reply
            .replace(/^[*$]\d+\r\n|^[:+]/gm, "")
            .replaceAll("$-1", "nil")
            .replaceAll("\r\n", " ")
            .trim(),
        ({ code, applied }) => `${code} ${applied}`,
      ),
    );
  }

  settle(replies: Promise<string>[]): Promise<string[]> {
    return this.#scenario.settle(Promise.all(replies));
  }

  call(lines: string, node?: NodeId): Promise<string[]> {
    return this.settle(this.send(lines, node));
  }
}

function runRedis(
  body: (s: RedisScenario) => Promise<void>,
  options: Partial<SimClusterOptions> = {},
) {
  return runInBucket("consistent", options, async (scenario) => {
    const s = new RedisScenario(scenario);
    await s.call("GET opens-the-database");
    await s.cluster.run(1_000);
    await body(s);
  });
}

const { runRedis: submit } = Operations.prototype;

function spyOnRequests() {
  const spy = vi.spyOn(Operations.prototype, "runRedis");
  onTestFinished(() => spy.mockRestore());
  return spy;
}

/** Holds the next request. The result sends it. */
function holdNextRequest(): () => void {
  const spy = spyOnRequests().mockImplementationOnce(() => {});
  return () => submit.apply(spy.mock.contexts[0], spy.mock.calls[0]!);
}

test.each([
  ["MSET a 1 b 1", "SET lock 2"],
  ["MULTI; SET a 1; EXEC", "SET lock 2"],
  [`${increment} a`, "SET lock 2"],
  ["MGET a b", "SET lock 2"],
  ["MSET a 1 b 1", "MSET c 1 lock 2"],
  ["SET a 1", `${increment} lock`],
  ["GET a", "MSET c 1 lock 2"],
  ["SET a 1", "DEL lock"],
  ["DEL a; RPUSH a 1", "UNLINK lock; GET lock"],
])("a pipeline keeps its order: %s, then %s", (first, second) =>
  runRedis(async (s) => {
    await s.call("SET lock 1");
    const release = holdNextRequest();
    const replies = s.send(`${first}; ${second}`);
    await s.cluster.run(200);
    expect(await s.call("GET lock")).toEqual(["1"]);
    release();
    await s.settle(replies);
    expect(await s.call("GET lock")).not.toEqual(["1"]);
  }),
);

test("a read waits for an earlier transaction of other keys", () =>
  runRedis(async (s) => {
    const release = holdNextRequest();
    const replies = s.send("MSET a 1 b 1; GET c");
    await s.cluster.run(200);
    await s.call("SET c 1");
    release();
    expect(await s.settle(replies)).toEqual(["OK", "1"]);
  }));

test("deletes between the writes of two keys do not wait for each other", () =>
  runRedis(async (s) => {
    const replies = await s.call("DEL a; SET a 1; DEL b; SET b 1; DEL a; DEL b");
    expect(replies.join()).toBe("0,OK,0,OK,1,1");
  }));

test.each(["DEL lock", "PUBLISH channel done"])(
  "a script that timed out does not start after %s",
  (later) =>
    runRedis(async (s) => {
      spyOnRequests().mockImplementationOnce(function (
        this: Operations,
        target,
        update,
        options,
        answer,
      ) {
        answer(failed("WRITE_TIMEOUT", "the link closed", { applied: "maybe" }));
        s.cluster.timeline.after(options.startWithinMs - 100, () =>
          submit.call(this, target, update, options, () => {}),
        );
      });
      expect(await s.call(`${increment} a; ${later}`)).toEqual(["WRITE_TIMEOUT maybe", "0"]);
      expect(await s.call("GET a")).toEqual(["1"]);
    }),
);

test("a script that only a failed leader stored does not appear after the next command", () =>
  runRedis(async (s) => {
    const [{ cluster }, [leader = 0, , third = 0]] = [s, s.owners];
    await s.call("GET a");
    cluster.intercept = (from, _to, message: Message) => from === leader && carriesRecords(message);
    const replies = s.send(`${increment} a; DEL lock`);
    await cluster.run(100);
    cluster.crash(leader);
    expect(await s.settle(replies)).toEqual([expect.stringMatching(/maybe/), "0"]);
    expect(await s.call("GET a")).toEqual(["nil"]);
    cluster.intercept = () => false;
    await cluster.restart(leader);
    await cluster.run(3_000);
    cluster.crash(third);
    await cluster.run(15_000);
    expect(await s.call("GET a")).toEqual(["nil"]);
  }));

test.each([
  ["MSET a# 1 b# 1", "OK"],
  ["MGET a# b#", "nil nil"],
  ["MULTI; INCR a#; EXEC", "OK,QUEUED,1"],
  [`${increment} a#; GET b#`, "1,nil"],
])("a pipeline of 300 times %s shares its transactions", (lines, expected) =>
  runRedis(async (s) => {
    const spy = spyOnRequests();
    const replies = await s.call(times(300, (i) => lines.replaceAll("#", `${i}`)).join("; "));
    expect(replies.join()).toBe(times(300, () => expected).join());
    expect(spy.mock.calls.length).toBeLessThan(30);
  }),
);

test("a pipeline may take longer than the timeout of one command", () =>
  runRedis(async (s) => {
    spyOnRequests().mockImplementation(function (this: Operations, ...args) {
      s.cluster.timeline.after(2_000, () => submit.apply(this, args));
    });
    const replies = await s.call(`${times(3, (i) => `${increment} a${i}`).join("; ")}; GET a0`);
    expect(replies.join()).toBe("1,1,1,1");
  }));

test("a changed watch aborts only its own transaction of a pipeline", () =>
  runRedis(async (s) => {
    const replies = await s.call(
      "WATCH a; SET a 1; MULTI; MSET a 2 b 2; EXEC; MSET a 3 b 3; GET b",
    );
    expect(replies.slice(-3)).toEqual(["*-1", "OK", "3"]);
  }));

test("MGET, EXISTS and DEL see whole transactions", () =>
  runRedis(async (s) => {
    for (let delayMs = 0; delayMs < 40; delayMs += 2) {
      const write = s.send("MSET a 1 b 1");
      await s.cluster.run(delayMs);
      const others = ["MGET a b", "EXISTS a b", "DEL a b"].flatMap((line) => s.send(line));
      expect((await s.settle([...write, ...others])).join()).toMatch(
        /^OK,(1 1|nil nil),[02],[02]$/,
      );
      await s.call("DEL a b");
    }
  }));

test("contention fails DEL, and does not split it", () =>
  runRedis(async (s) => {
    spyOnRequests().mockImplementationOnce((_target, _update, _options, answer) =>
      answer(failed("CONFLICT", "other transactions held the keys")),
    );
    expect(await s.call("DEL a b")).toEqual(["CONFLICT no"]);
  }));

test("reads and deletes work on full disks, also beside a refused write", () =>
  runRedis(async (s) => {
    await s.call("MSET a 1 b 2 c 3 d 4");
    for (const node of s.cluster.ids) await fill(s, node);
    const replies = await s.call("MSET e 1 f 1; MGET a b; DEL a b a; UNLINK b c; EXISTS a b c d");
    expect(replies).toEqual(["DISK_FULL no", "1 2", "2", "1", "1"]);
  }));

test.each([
  [500, {}],
  [5, { protocol: 3 }],
  [5, { protocol: 4 }],
])("scripts, MGET, TOUCH and DEL work on %i keys with %j", (count, options) =>
  runRedis(async (s) => {
    const keys = times(count, (i) => `k${i}`);
    const lines = [
      ...keys.map((key) => `${increment} ${key}`),
      ...["MGET", "TOUCH", "DEL", "EXISTS"].map((name) => `${name} ${keys.join(" ")}`),
    ];
    const ones = keys.map(() => "1");
    expect(await s.call(lines.join("; "))).toEqual([
      ...ones,
      ones.join(" "),
      `${count}`,
      `${count}`,
      "0",
    ]);
  }, options),
);
