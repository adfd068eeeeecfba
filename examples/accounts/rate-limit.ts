import { db } from "./db.ts";

await db.client.createBucket("rate-limits", { consistent: true });
export const counters = db.client.bucket<number>("rate-limits", { consistent: true });

/** Allows `limit` calls for `key` in each window. */
export async function isAllowed(key: string, limit: number, windowMs: number): Promise<boolean> {
  return (await counters.increment(key, 1, { initialTtlMs: windowMs })) <= limit;
}
