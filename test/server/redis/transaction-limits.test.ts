import { expect, test } from "vitest";
import { RedisKeyFixture } from "./redis-key-fixture.ts";

const full = "x".repeat(2 ** 20);
const half = "x".repeat(600_000);
const script = (body: string) => ["eval", body, "1", "k", full];

function keyWithList(): RedisKeyFixture {
  const key = new RedisKeyFixture();
  key.call("rpush", "k", "keep");
  return key;
}

test.each([
  ["the value limit", [["rpush", "k", full, "b"]], /^-ERR VALUE_TOO_LARGE applied=no/],
  [
    "the value limit in APPEND",
    [
      ["append", "k", full],
      ["append", "k", "x"],
    ],
    /is 1048577 bytes/,
  ],
  ["the value limit in SETRANGE", [["setrange", "k", "2000000", "x"]], /VALUE_TOO_LARGE/],
  ["the value limit in a script", [script("redis.call('rpush', 'k', ARGV[1])")], /VALUE_TOO/],
  ["the value limit in redis.pcall", [script("redis.pcall('sadd', 'k', ARGV[1])")], /VALUE_TOO/],
  ["the value limit in pcall", [script("pcall(redis.call, 'sadd', 'k', ARGV[1])")], /VALUE_TOO/],
  [
    "the reply limit of one command",
    [
      ["sadd", "k", half],
      ["srandmember", "k", "-1000"],
    ],
    /the reply is over the limit/,
  ],
  [
    "the limit on pattern matching",
    [
      ["sadd", "k", half],
      ["sscan", "k", "0", "match", `*${"x".repeat(5_000)}y`],
    ],
    /too slow/,
  ],
  ["the memory limit", [script("local s = ARGV[1] while true do s = s .. s end")], /memory limit/],
  ["the nesting limit", [script("local t = {} t[1] = t return t")], /nested/],
  ["a script's limit of one key", [script("redis.call('get', 'other')")], /unsupported key/],
  [
    "an unsupported command",
    [script("redis.call('spublish', 'c', 'm')")],
    /unsupported 'spublish'/,
  ],
  ["a missing library", [script("return cjson.encode({})")], /library 'cjson'.*user_script:1/],
  ["an unsupported option", [["sort", "k", "by", "weight*"]], /unsupported 'sort'/],
])("a transaction that reaches %s writes nothing", (_, commands, pattern) => {
  const key = keyWithList();
  const before = key.value;
  const transaction = [["del", "k"], ...commands, ["del", "k"]];
  expect(key.batch(transaction)).toEqual([transaction.map(() => expect.stringMatching(pattern))]);
  expect(key.value).toBe(before);
});

test("a script that catches the value limit writes nothing", () => {
  const key = keyWithList();
  const body = "redis.call('del', 'k') redis.pcall('rpush', 'k', ARGV[1]) return 'done'";
  expect(key.eval(body, full)).toMatch(/^-ERR VALUE_TOO_LARGE applied=no/);
  expect(key.call("lpop", "k")).toBe("$4\r\nkeep\r\n");
});

test("a limit fails only its own transaction of a batch", () => {
  const replies = keyWithList().batch(
    [["rpush", "k", "a"]],
    [["rpush", "k", full]],
    [["rpush", "k", "b"]],
  );
  expect(replies.flat()).toEqual([":2\r\n", expect.stringMatching(/VALUE_TOO_LARGE/), ":3\r\n"]);
});

test("an error that Redis also has does not undo the rest of a transaction", () => {
  const [replies] = keyWithList().batch([
    ["rpush", "k", "a"],
    ["incr", "k"],
    script("redis.call('rpush', 'k', 'undone') error('unsupported currency', 0)"),
    ["llen", "k"],
  ]);
  expect(replies!.map((reply) => reply.slice(0, 4))).toEqual([":2\r\n", "-WRO", "-ERR", ":2\r\n"]);
});
