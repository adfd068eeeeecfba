/** Queues three jobs, fails on the second, and finishes them after reopening the database. */
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { destroyEngine, openEngine } from "everwrite/engine";
import { drain, enqueue } from "./queue.mjs";

const directory = await mkdtemp(join(tmpdir(), "everwrite-jobs-"));

let db = await openEngine(directory, { valueEncoding: "json" });
for (const invoice of [1, 2, 3]) await enqueue(db, { invoice });
try {
  await drain(db, ({ invoice }) => {
    if (invoice === 2) throw new Error("the mail server is down");
    console.log(`sent invoice ${invoice}`); // => sent invoice 1
  });
} catch (error) {
  console.log(error.message); // => the mail server is down
}
await db.close();

db = await openEngine(directory, { valueEncoding: "json" });
await drain(db, ({ invoice }) => console.log(`sent invoice ${invoice}`));
// => sent invoice 2
// => sent invoice 3
await db.close();
await destroyEngine(directory);
