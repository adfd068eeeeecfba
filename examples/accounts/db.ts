import { connect, isClusterError } from "everwrite";

const url = process.env.CLUSTER_URL ?? "everwrite://127.0.0.1:7400,127.0.0.1:7401";
export const db = await connect(url, { valueEncoding: "json" });

/** Repeats `call` if its outcome is unknown. `call` must be safe to apply twice. */
export async function retry<T>(call: () => Promise<T>, attempts = 3): Promise<T> {
  try {
    return await call();
  } catch (error) {
    if (!isClusterError(error) || error.applied !== "maybe" || attempts === 1) throw error;
    return retry(call, attempts - 1);
  }
}
