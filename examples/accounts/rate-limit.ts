import { db } from "./db.ts";

export const counters = await db.openBucket<number>("rate-limits");

/** Allows `limit` calls for `key` in each window. */
export async function isAllowed(key: string, limit: number, windowMs: number): Promise<boolean> {
  return (await counters.increment(key, 1, { initialTtlMs: windowMs })) <= limit;
}
