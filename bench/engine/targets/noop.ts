/**
 * A no-op engine. It measures the harness overhead (generating keys and values, awaiting,
 * sampling), which bounds the rate of every real engine.
 */
import type { BenchTarget } from "../target.ts";

const value = Buffer.alloc(0);

export const noopTarget: BenchTarget = {
  put: () => Promise.resolve(),
  putDurable: () => Promise.resolve(),
  delete: () => Promise.resolve(),
  batch: () => Promise.resolve(),
  get: () => Promise.resolve(value),
  getSync: () => value,
  getMany: (keys) => Promise.resolve(keys.map(() => value)),
  scan: async ({ count }) => count ?? 0,
  close: async () => {},
};
