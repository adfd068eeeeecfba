/** Each line with a comment must fail to compile, with a short error that has the comment's text. */
import { open } from "../../src/index.ts";

interface User {
  email: string;
  age?: number;
}

const db = await open(":memory:");
const users = db.prefix<User>("user/");
const counts = db.prefix<number>("count/");
const events = await db.openBucket<{ type: "joined" }>("events");
const carts = await db.openBucket<string[]>("carts", { consistent: false });

await users.set("1", { emial: "a" }); // 'emial'
await users.set("1", 5); // 'number'
await users.patch("1", { emial: "a" }); // 'emial'
await users.patch("1", { age: "3" }); // 'string'
await users.patch("1", { age: undefined }); // 'undefined'
await counts.patch("1", { age: 1 }); // 'never'
await events.append("log", { type: "left" }); // '"left"'
await carts.transaction(() => 1); // 'transaction'
await carts.prefix("a/").append("log", []); // 'append'
await db.transaction(async (tx) => {
  tx.with(users).set("1", { email: 5 }); // 'number'
  tx.with(users).patch("1", { emial: "a" }); // 'emial'
  tx.with(events).append("log", "joined"); // 'string'
  (await tx.with(users).get("1")).value?.emial; // 'emial'
  tx.with(carts); // 'transaction'
  tx.scan(); // 'scan'
});
