import { randomUUID } from "node:crypto";
import { db } from "./db.ts";

const ttlMs = 30 * 60_000;

export const sessions = await db.openBucket<{ name: string }>("sessions");

/** Returns the session's token. Check the password first. */
export async function logIn(name: string): Promise<string> {
  const token = randomUUID();
  await sessions.set(token, { name }, { ttlMs });
  return token;
}

/** Renews the session and returns its user's name, or undefined if the session has ended. */
export async function authenticate(token: string): Promise<string | undefined> {
  if (!(await sessions.expire(token, ttlMs))) return undefined;
  return (await sessions.get(token)).value?.name;
}

export async function logOut(token: string): Promise<void> {
  await sessions.delete(token);
}
