/** The tracker's tests, for any location. Usage: [DATABASE_URL=LOCATION] node test.mjs */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, test } from "node:test";
import { open } from "everwrite";
import { addTask, addUser, finishTask, listOpenTasks, watchOpenTasks } from "./tracker.mjs";

const db = await open(process.env.DATABASE_URL ?? ":memory:");
after(() => db.close());

const newAddress = () => `${randomUUID()}@example.com`;

test("one of several sign-ups gets an address", async () => {
  const email = newAddress();
  const ids = await Promise.all([email, email, email.toUpperCase()].map((one) => addUser(db, one)));
  assert.equal(ids.filter(Boolean).length, 1);
});

test("open tasks come in pages, oldest first", async () => {
  const user = await addUser(db, newAddress());
  const numbers = [];
  for (let i = 1; i <= 12; i++) numbers.push(await addTask(db, user, `Task ${i}`));
  await finishTask(db, numbers[10]);
  const first = await listOpenTasks(db, user, { limit: 8 });
  const second = await listOpenTasks(db, user, { limit: 8, cursor: first.cursor });
  assert.deepEqual(second, { titles: ["Task 9", "Task 10", "Task 12"], cursor: undefined });
});

test("a live view follows the open tasks", async () => {
  const user = await addUser(db, newAddress());
  const number = await addTask(db, user, "Buy tea");
  const view = watchOpenTasks(db, user);
  assert.deepEqual((await view.next()).value, ["Buy tea"]);
  await addTask(db, user, "Call home");
  assert.deepEqual((await view.next()).value, ["Buy tea", "Call home"]);
  await finishTask(db, number);
  assert.deepEqual((await view.next()).value, ["Call home"]);
  await view.return();
});
