import { afterEach, expect, test, vi } from "vitest";
import { open } from "../../src/index.ts";
// Compile the server before the first test starts its clock.
import "../../src/server/server.ts";

afterEach(() => vi.useRealTimers());

test.each(["2001-01-01", "2040-01-01"])(
  "TTLs in memory follow a fake date from %s",
  async (now) => {
    vi.useFakeTimers({ now: new Date(now) });
    await using db = await open<number>(":memory:");
    await db.set("session", 1, { ttlMs: 86_400_000 });
    await db.increment("hits", 1, { initialTtlMs: 1_000 });
    vi.advanceTimersByTime(86_399_999);
    expect([await db.ttl("session"), await db.increment("hits")]).toEqual([1, 1]);
    vi.advanceTimersByTime(1);
    expect([await db.has("session"), await db.keys().toArray()]).toEqual([false, ["hits"]]);
    vi.useRealTimers();
    expect(await db.modify("session", (n = 4) => n + 1)).toBe(5);
  },
);
