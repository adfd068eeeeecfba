import { randomUUID } from "node:crypto";
import { isClusterError } from "everwrite";
import { db, retry } from "./db.ts";

type User = { id: string; passwordHash: string; topics: string[] };

await db.client.createBucket("users", { consistent: true });
export const users = db.client.bucket<User>("users");

/** Returns false if the name is taken. */
export async function signUp(name: string, passwordHash: string): Promise<boolean> {
  const user = { id: randomUUID(), passwordHash, topics: [] };
  try {
    await retry(() => users.set(name, user, { ifAbsent: true }));
    return true;
  } catch (error) {
    if (!isClusterError(error, "PRECONDITION_FAILED")) throw error;
    // An earlier attempt of this call may have written the key.
    return (await users.get(name)).value?.id === user.id;
  }
}

export async function subscribe(name: string, topic: string): Promise<void> {
  await retry(() =>
    users.modify(name, (user) => {
      if (user === undefined) throw new Error(`no user is named ${name}`);
      return { ...user, topics: [...new Set([...user.topics, topic])] };
    }),
  );
}
