/** Connections that arrive together are begun one after the other. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Turnstile, type TurnstileLimits } from "../../../src/server/listener/handshake-limiter.ts";

beforeEach(() => {
  vi.useFakeTimers({ toFake: ["performance", "setInterval", "clearInterval"] });
});
afterEach(() => {
  vi.useRealTimers();
});

const limits = {
  ...{ atOnce: 2, everyMs: 5, warilyEveryMs: 50, inVainMax: 10, forgetMs: 100, waitMsMax: 100 },
  againEveryMs: 50,
};

/** Whoever begins is welcome, unless he is a stranger. */
function crowded(more: Partial<TurnstileLimits> = {}) {
  const turnstile = new Turnstile({ ...limits, ...more });
  const begun: string[] = [];
  /** Whoever comes goes away again by `destroy`. */
  const come = (name: string, address = name) => {
    const socket = {
      destroyed: false,
      destroy: () => {
        socket.destroyed = true;
      },
    };
    const begin = (): void => {
      begun.push(name);
      if (!name.startsWith("stranger")) turnstile.welcome(address);
    };
    turnstile.pass(address, { socket, begin });
    return socket;
  };
  return { turnstile, begun, come };
}

test("a few go through at once, the rest one after the other", () => {
  const { begun, come } = crowded();
  for (const name of ["a", "b", "c", "d"]) come(name);
  expect(begun).toEqual(["a", "b"]);
  vi.advanceTimersByTime(5);
  expect(begun).toEqual(["a", "b", "d"]);
  vi.advanceTimersByTime(5);
  expect(begun).toEqual(["a", "b", "d", "c"]);
  expect(vi.getTimerCount()).toBe(1);
  vi.advanceTimersByTime(20);
  expect(vi.getTimerCount()).toBe(0);
  for (const name of ["e", "f", "g"]) come(name);
  expect(begun.slice(4)).toEqual(["e", "f"]);
});

test("whoever brings hundreds holds up nobody but himself", () => {
  const { begun, come } = crowded();
  for (let i = 0; i < 300; i++) come(`loris ${i}`, "loris");
  vi.advanceTimersByTime(5);
  come("ada");
  come("bob");
  vi.advanceTimersByTime(15);
  expect(begun).toEqual(["loris 0", "loris 1", "loris 299", "bob", "loris 298", "ada"]);
});

test("an address that has not had its turn comes before all that had theirs", () => {
  const { begun, come } = crowded();
  for (let i = 0; i < 40; i++) come(`${i}`, `old ${i % 10}`);
  vi.advanceTimersByTime(50);
  for (let i = 40; i < 50; i++) come(`${i}`, `old ${i % 10}`);
  come("ada", "home");
  vi.advanceTimersByTime(5);
  expect(begun.slice(-1)).toEqual(["ada"]);
  vi.advanceTimersByTime(50);
  const others = Array.from({ length: 10 }, (_, i) => `${40 + i}`);
  expect(begun.slice(13).sort()).toEqual(others);
});

test("those who are gone hold up nobody, at their own address neither", () => {
  const { begun, come } = crowded();
  for (const name of ["a", "b"]) come(name);
  come("ada", "home");
  for (let i = 0; i < 3_000; i++) come(`gone ${i}`, i % 2 === 0 ? "home" : "elsewhere").destroy();
  vi.advanceTimersByTime(5);
  expect(begun).toEqual(["a", "b", "ada"]);
});

test("whoever waited for too long is sent away", () => {
  const { begun, come } = crowded();
  const sockets = Array.from({ length: 50 }, (_, i) => come(`early ${i}`, "home"));
  vi.advanceTimersByTime(105);
  come("late", "home");
  vi.advanceTimersByTime(5);
  expect(begun.slice(-2)).toEqual(["early 30", "late"]);
  vi.advanceTimersByTime(50);
  expect(begun.slice(-1)).toEqual(["late"]);
  expect(sockets.filter(({ destroyed }) => destroyed)).toHaveLength(50 + 1 - begun.length);
});

test("while many come in vain the pauses are longer, and whoever is new need not wait", () => {
  const { begun, come } = crowded();
  for (let i = 0; i < 300; i++) come(`stranger ${i}`, "elsewhere");
  vi.advanceTimersByTime(100);
  const soon = begun.length;
  come("ada", "home");
  vi.advanceTimersByTime(50);
  expect([soon, begun.length, begun.at(-1)]).toEqual([12, 13, "ada"]);
  // They are gone, and forgotten.
  vi.advanceTimersByTime(2_000);
  for (let i = 0; i < 6; i++) come(`friend ${i}`);
  vi.advanceTimersByTime(20);
  expect(begun).toHaveLength(19);
});

test("whoever is let in and breaks the rules came in vain, too", () => {
  const { turnstile, begun, come } = crowded({ waitMsMax: 10_000 });
  for (let i = 0; i < 11; i++) turnstile.regret(`stranger ${i}`);
  for (let i = 0; i < 10; i++) come(`${i}`);
  vi.advanceTimersByTime(50);
  expect(begun).toHaveLength(3);
});

test("addresses from which somebody was let in and new ones take turns", () => {
  const { begun, come } = crowded({ waitMsMax: 10_000 });
  come("ada at first", "home");
  for (let i = 0; i < 300; i++) come(`stranger ${i}`, `elsewhere ${i}`);
  vi.advanceTimersByTime(1_000);
  for (let i = 0; i < 5; i++) {
    come(`ada ${i}`, "home");
    vi.advanceTimersByTime(100);
    expect(begun.slice(-2)).toContain(`ada ${i}`);
  }
});

test("of a known address several may be on their way in, and count as known", () => {
  const { begun, come, turnstile } = crowded({ againEveryMs: 500, waitMsMax: 10_000 });
  come("node", "peer");
  for (let i = 0; i < 100; i++) come(`stranger ${i}`, "elsewhere");
  vi.advanceTimersByTime(1_000);
  for (const lane of ["stranger's data", "stranger's bulk", "stranger's control"])
    come(lane, "peer");
  vi.advanceTimersByTime(150);
  expect(begun.slice(-3)).toEqual(["stranger's control", "stranger's bulk", "stranger's data"]);
  turnstile.close();
});

test("those who come in vain again wait longer than whoever is new", () => {
  const { begun, come } = crowded({ againEveryMs: 500, forgetMs: 500, waitMsMax: 10_000 });
  for (let i = 0; i < 100; i++) come(`stranger ${i}`, "elsewhere");
  vi.advanceTimersByTime(500);
  const before = begun.length;
  vi.advanceTimersByTime(2_000);
  expect(begun.length - before).toBe(4);
  come("ada", "home");
  vi.advanceTimersByTime(50);
  expect(begun).toContain("ada");
});

test("who came in vain gets his turn although others never stop coming", () => {
  const { turnstile, begun, come } = crowded({ againEveryMs: 200, forgetMs: 1e6, waitMsMax: 1e4 });
  for (let i = 0; i < 20; i++) turnstile.regret("elsewhere");
  for (let i = 0; i < 100; i++) come(`ada ${i}`, "home");
  vi.advanceTimersByTime(50);
  come("stranger", "elsewhere");
  vi.advanceTimersByTime(500);
  expect(begun).toContain("stranger");
  expect(begun.at(-1)).toMatch(/^ada/);
});

test("nobody is begun after the end", () => {
  const { turnstile, begun, come } = crowded();
  for (const name of ["a", "b", "c"]) come(name);
  turnstile.close();
  vi.advanceTimersByTime(50);
  expect([begun, vi.getTimerCount()]).toEqual([["a", "b"], 0]);
});
