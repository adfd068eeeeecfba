import { isClusterError, open } from "everwrite";

export const db = await open(process.env.DATABASE_URL ?? "./data");

/** Repeats `call` if its outcome is unknown. `call` must be safe to apply twice. */
export async function retry<T>(call: () => Promise<T>, attempts = 3): Promise<T> {
  try {
    return await call();
  } catch (error) {
    if (!isClusterError(error) || error.applied !== "maybe" || attempts === 1) throw error;
    return retry(call, attempts - 1);
  }
}
