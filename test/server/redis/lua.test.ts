/** Tests what differs from Redis. The comparison with Redis tests the rest. */
import { expect, onTestFinished, test, vi } from "vitest";
import { LuaInstance } from "../../../src/server/redis/lua-instance.ts";
import { RedisKeyFixture } from "./redis-key-fixture.ts";

const key = new RedisKeyFixture();

test.each([
  ["returns", "return 1"],
  ["raises an error", "error('boom')"],
  [
    "nests 80 C calls",
    "local function f(n) ARGV[1]:sub(1, 99):upper():gsub('.$', n > 0 and function() f(n - 1) end or '') end f(80)",
  ],
  ["reaches the memory limit", "local s = ARGV[1] while true do s = s .. s end"],
])("the interpreter's memory keeps no data of an earlier script that %s", (_, ending) => {
  const restore = vi.spyOn(LuaInstance.prototype, "restore");
  onTestFinished(() => restore.mockRestore());
  // `upper` builds its result in a buffer on the C stack.
  key.eval(`local upper = ARGV[1]:upper() ${ending}`, "private-text".repeat(20_000));
  const { memory } = (restore.mock.contexts[0] as LuaInstance).api;
  const found = () =>
    ["private-text", "PRIVATE-TEXT"].filter((text) => Buffer.from(memory.buffer).includes(text));
  expect(found()).toHaveLength(2);
  expect(key.eval("return 2")).toBe(":2\r\n");
  expect(found()).toEqual([]);
});

test.each([
  "0, 2147483647",
  "-2147483648, 2147483647",
  "-2147483648, 0",
  "'0', '2147483647'",
  "2^31, 0",
  "0/0, 2147483647",
  "-2^31",
])("unpack refuses the range %s", (range) => {
  expect(key.eval(`return {unpack({1}, ${range})}`)).toMatch(
    /^-ERR user_script:1: too many results to unpack/,
  );
});

test.each([
  "#{unpack(t)}",
  "redis.call('rpush', KEYS[1], unpack(t))",
  "0 + string.format('%d', #t, unpack(t))",
])("%s takes 7,999 elements", (use) => {
  const script = `local t = {} for i = 1, 7999 do t[i] = i end return ${use}`;
  expect(new RedisKeyFixture().eval(script)).toBe(":7999\r\n");
});

test.each([
  [1, 3e9],
  [1, 5e9],
  [1.7e12, 1.8e12],
  [-(2 ** 40), 2 ** 40],
])("math.random(%d, %d) covers its interval", (from, to) => {
  const script = `local least, most = math.huge, -math.huge
    for i = 1, 1000 do
      local number = math.random(ARGV[1], ARGV[2])
      assert(number % 1 == 0)
      least, most = math.min(least, number), math.max(most, number)
    end
    return { least - ARGV[1], ARGV[2] - most }`;
  const gaps = key.eval(script, `${from}`, `${to}`).match(/(?<=:)-?\d+(?=\r)/g)!;
  expect(gaps.map((gap) => Math.floor((50 * Number(gap)) / (to - from)))).toEqual([0, 0]);
});

test("the value limit names the script's line", () => {
  expect(key.eval("\nredis.call('setrange', KEYS[1], 2e6, 'x')")).toMatch(
    /^-ERR VALUE_TOO_LARGE applied=no .* on @user_script:2\.\r\n$/,
  );
});
