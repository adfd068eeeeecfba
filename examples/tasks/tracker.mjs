/** A task tracker with unique e-mail addresses, an index, paging and a live view. `db` is from `open`. */
import { randomUUID } from "node:crypto";

/** Encoding keeps a "/" in a user's text from ending its part of the key. */
const keyOf = (...parts) => parts.map(encodeURIComponent).join("/");
/** Keys sort as bytes, so numbers need a fixed width. */
const padded = (number) => String(number).padStart(10, "0");

/** Returns the user's ID, or undefined if the address is taken. */
export function addUser(db, email) {
  const [id, emailKey] = [randomUUID(), keyOf("email", email.toLowerCase())];
  return db.transaction(async (tx) => {
    if (await tx.has(emailKey)) return undefined;
    tx.set(emailKey, id);
    tx.set(keyOf("user", id), { email });
    return id;
  });
}

/** Writes the task and its entry in the index of open tasks. Returns the task's number. */
export async function addTask(db, user, title) {
  const number = await db.increment("last-task");
  await db.transaction((tx) => {
    tx.set(keyOf("task", padded(number)), { user, title, isDone: false });
    tx.set(keyOf("open", user, padded(number)), title);
  });
  return number;
}

export function finishTask(db, number) {
  const key = keyOf("task", padded(number));
  return db.transaction(async (tx) => {
    const { value: task } = await tx.get(key);
    if (task === undefined) throw new Error(`there is no task ${number}`);
    tx.patch(key, { isDone: true });
    tx.delete(keyOf("open", task.user, padded(number)));
  });
}

/** Returns one page of titles, oldest first. Pass its `cursor` for the next page. */
export async function listOpenTasks(db, user, { limit, cursor }) {
  const scan = db.scan({ prefix: keyOf("open", user, ""), limit, cursor });
  const titles = (await scan.toArray()).map(([, { value }]) => value);
  return { titles, cursor: scan.cursor };
}

/** Yields the titles of the user's open tasks, at first and after each change. */
export async function* watchOpenTasks(db, user) {
  const titles = new Map();
  let isReady = false;
  for await (const event of db.watch({ prefix: keyOf("open", user, "") })) {
    if (event.type === "reset") titles.clear();
    else if (event.type === "put") titles.set(event.key, event.value);
    else if (event.type === "delete") titles.delete(event.key);
    if (!("key" in event)) isReady = event.type === "ready";
    if (isReady) yield [...titles.keys()].sort().map((key) => titles.get(key));
  }
}
