import { isClusterError } from "everwrite";
import { db } from "./db.ts";

type User = { passwordHash: string; topics: string[] };

await db.client.createBucket("users", { consistent: true });
export const users = db.client.bucket<User>("users", { consistent: true });

/** Returns false if the name is taken. */
export async function signUp(name: string, passwordHash: string): Promise<boolean> {
  try {
    await users.set(name, { passwordHash, topics: [] }, { ifAbsent: true });
    return true;
  } catch (error) {
    if (isClusterError(error, "PRECONDITION_FAILED")) return false;
    throw error;
  }
}

export async function subscribe(name: string, topic: string): Promise<void> {
  await users.modify(name, (user) => {
    if (user === undefined) throw new Error(`no user is named ${name}`);
    return { ...user, topics: [...new Set([...user.topics, topic])] };
  });
}
