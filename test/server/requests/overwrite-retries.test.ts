/** The order in which refused overwrites of one key retry and share a result. */
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import { ClusterError } from "../../../src/errors.ts";
import { OverwriteRetries } from "../../../src/server/requests/overwrite-retries.ts";

const refusal = new ClusterError("TOO_MANY_SIBLINGS", "full");

/** `start` begins an overwrite and refuses its first attempt. The test answers the retries. */
function setUp() {
  const overwrites = new OverwriteRetries<string>();
  const retries: { name: string; succeed(): void; fail(error: Error): void }[] = [];
  const start = (name: string, group = "key") => {
    let attempts = 0;
    const attempt = () =>
      new Promise<string>((resolve, fail) => {
        if (attempts++ === 0) fail(refusal);
        else retries.push({ name, succeed: () => resolve(name), fail });
      });
    return overwrites.run({ group, timeoutMs: 60_000, attempt }).catch(({ code }) => code);
  };
  const retrying = async () => {
    await setImmediate();
    return retries.map(({ name }) => name).join("");
  };
  return { start, retries, retrying };
}

test("waiting overwrites share only a retry that began after them", async () => {
  const { start, retries, retrying } = setUp();
  const first = start("a");
  expect(await retrying()).toBe("a");
  const later = [start("b"), start("c"), start("x", "other key")];
  expect(await retrying()).toBe("ax");
  for (const retry of retries) retry.succeed();
  expect(await retrying()).toBe("axb");
  retries[2]!.succeed();
  expect(await Promise.all([first, ...later])).toEqual([
    { stored: "a", isSuperseded: false },
    { stored: "b", isSuperseded: false },
    { stored: "b", isSuperseded: true },
    { stored: "x", isSuperseded: false },
  ]);
});

test("a retry that may have been applied fails alone, and the next overwrite retries", async () => {
  const { start, retries, retrying } = setUp();
  const results = [start("a"), start("b")];
  expect(await retrying()).toBe("a");
  retries[0]!.fail(new ClusterError("WRITE_TIMEOUT", "slow"));
  expect(await retrying()).toBe("ab");
  retries[1]!.succeed();
  expect(await Promise.all(results)).toEqual([
    "WRITE_TIMEOUT",
    { stored: "b", isSuperseded: false },
  ]);
});

test("an overwrite that is refused until its timeout fails with OVERLOADED", async () => {
  const attempt = () => setImmediate().then(() => Promise.reject(refusal));
  const result = new OverwriteRetries().run({ group: "key", timeoutMs: 20, attempt });
  await expect(result).rejects.toMatchObject({ code: "OVERLOADED", applied: "no" });
});

test("a refusal after an attempt that may have been applied is reported as a timeout", async () => {
  const uncertain = new ClusterError("TOO_MANY_SIBLINGS", "full", { applied: "maybe" });
  const attempt = () => Promise.reject(uncertain);
  const result = new OverwriteRetries().run({ group: "key", timeoutMs: 60_000, attempt });
  await expect(result).rejects.toMatchObject({ code: "WRITE_TIMEOUT", applied: "maybe" });
});
