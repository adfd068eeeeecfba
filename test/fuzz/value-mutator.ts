/** Mutates decoded values. A field keeps its type, so most results can still be encoded. */
import { pick } from "../support/random.ts";

const numbers = [
  0,
  1,
  2,
  3,
  4,
  9,
  255,
  60_000,
  2 ** 31,
  2 ** 32,
  2 ** 48 - 1,
  2 ** 48,
  2 ** 53 - 2,
  2 ** 53 - 1,
];
const texts = [
  "",
  "locks",
  "dc1",
  "dc9",
  "__proto__",
  "\0",
  "é",
  "0".repeat(16),
  "ff7f".repeat(4),
  "x".repeat(300),
];
/** The last is too long to be spread into the arguments of a call. */
const byteLengths = [0, 0, 1, 1, 1_024, 1_025, 70_000, 200_000];

/** Nodes trust their peers not to exhaust these counters. A node that cannot increment one stops. */
const counterNames = ["round", "promised", "epoch", "generation", "counter"];

export function anyOf<T>(random: () => number, choices: readonly T[]): T {
  return choices[pick(random, choices.length)]!;
}

/** Returns a copy of `value` in which one field or list differs. */
export function mutateValue<T>(random: () => number, value: T): T {
  return mutate(random, value) as T;
}

function mutate(random: () => number, value: unknown): unknown {
  if (typeof value === "boolean") return !value;
  if (typeof value === "string") return anyOf(random, texts);
  if (typeof value === "number")
    return anyOf(random, random() < 0.3 ? [value - 1, value + 1] : numbers);
  if (value instanceof Uint8Array)
    return new Uint8Array(anyOf(random, byteLengths)).fill(anyOf(random, [0, 0x31, 0xff]));
  if (Array.isArray(value)) {
    if (value.length === 0 || random() < 0.3)
      return anyOf(random, [[], value.slice(1), value.toReversed(), [...value, ...value]]);
    const at = pick(random, value.length);
    return value.with(at, mutate(random, value[at]));
  }
  if (typeof value !== "object" || value === null) return value;
  const fields = Object.entries(value).filter(
    ([name, field]) => name !== "kind" && field !== undefined,
  );
  if (fields.length === 0) return value;
  const [name, field] = anyOf(random, fields);
  if (counterNames.includes(name) && typeof field === "number")
    return { ...value, [name]: anyOf(random, [0, field - 1, field + 1, 2 ** 20]) };
  return { ...value, [name]: random() < 0.05 ? undefined : mutate(random, field) };
}
