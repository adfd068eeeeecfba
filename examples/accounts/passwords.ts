import { randomBytes, scrypt, timingSafeEqual } from "node:crypto";
import { promisify } from "node:util";

const derive = promisify<string, string, number, Buffer>(scrypt);
const hashBytes = 32;

/** Returns `SALT:HASH`, both in hex. */
export async function hashPassword(password: string): Promise<string> {
  const salt = randomBytes(16).toString("hex");
  return `${salt}:${(await derive(password, salt, hashBytes)).toString("hex")}`;
}

export async function isPasswordCorrect(password: string, passwordHash: string): Promise<boolean> {
  const [salt = "", hash = ""] = passwordHash.split(":");
  return timingSafeEqual(await derive(password, salt, hashBytes), Buffer.from(hash, "hex"));
}
