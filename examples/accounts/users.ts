import { db } from "./db.ts";

type User = { passwordHash: string; topics: string[] };

export const users = db.prefix<User>("user/");
export const subscriberCounts = db.prefix<number>("subscribers/");

/** Returns false if the name is taken. */
export function signUp(name: string, passwordHash: string): Promise<boolean> {
  return users.transaction(async (tx) => {
    if (await tx.has(name)) return false;
    tx.set(name, { passwordHash, topics: [] });
    return true;
  });
}

/** Changes the user and the topic's count together. */
export function subscribe(name: string, topic: string): Promise<void> {
  return users.transaction(async (tx) => {
    const { value: user } = await tx.get(name);
    if (user === undefined) throw new Error(`no user is named ${name}`);
    if (user.topics.includes(topic)) return;
    tx.patch(name, { topics: [...user.topics, topic] });
    tx.with(subscriberCounts).increment(topic);
  });
}
